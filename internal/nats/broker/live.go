package broker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/nats/access/accounts"
)

// This file adds, changes and removes single accounts at run time. The cost of a change depends on
// that account's imports and exports, not on the number of accounts.

// errNotThere is the error for an import from an unknown account.
var errNotThere = errors.New("there is no such account")

// SetAccount adds or replaces an account at run time. [Server.Reload] leaves the account alone
// unless the reloaded options name it too.
//
// Invalid imports are skipped, both this account's own and those of accounts that import from it.
// Only the errors of its own are returned. A skipped import takes effect as soon as a later change
// makes it valid. If MaxConn was lowered, the clients beyond it are disconnected. Call
// [Server.Reconsider] to check the logins of the remaining clients.
func (s *Server) SetAccount(o AccountOptions) (left []error, err error) {
	if o.Name == "" || o.Name == GlobalAccount {
		return nil, fmt.Errorf("account %q: the name is taken, or empty", o.Name)
	}
	maps, err := newMap(&o, &s.set.Load().Options)
	if err != nil {
		return nil, fmt.Errorf("account %q: %w", o.Name, err)
	}
	return s.replace(o.Name, &accountSettings{AccountOptions: o, maps: maps, offer: o.ExportIndex(), live: true}), nil
}

// RemoveAccount removes an account that [Server.SetAccount] added. Its clients stay connected until
// [Server.Reconsider] is called.
func (s *Server) RemoveAccount(name string) { s.replace(name, &accountSettings{}) }

// replace installs new settings for an account.
func (s *Server) replace(name string, set *accountSettings) (left []error) {
	a := s.account(name)
	s.reload.Lock()
	for _, im := range a.set.Load().Imports {
		delete(s.importers[im.Account], a)
	}
	a.set.Store(set)
	a.connsChanged()
	a.deriveInterest()
	for _, im := range set.Imports {
		if s.importers[im.Account] == nil {
			s.importers[im.Account] = make(map[*Account]bool)
		}
		s.importers[im.Account][a] = true
	}
	cs := changes{}
	left = s.linkImports(a, cs)
	for other := range s.importers[name] {
		s.linkImports(other, cs)
	}
	for _, other := range slices.Collect(maps.Keys(s.cyclic)) {
		s.linkImports(other, cs)
	}
	cs.apply()
	s.reload.Unlock()
	s.accountsChanged()
	a.ExpelSurplus(0)
	return left
}

// OnAccounts sets the function that is called after each [Server.SetAccount], [Server.RemoveAccount] and
// [Server.Reload].
func (s *Server) OnAccounts(fn func()) { s.onAccounts.Store(&fn) }

func (s *Server) accountsChanged() {
	if fn := s.onAccounts.Load(); fn != nil {
		(*fn)()
	}
}

// linkImports installs the valid imports of an account that was added with SetAccount, and returns
// the errors of the invalid ones. The caller holds s.reload.
func (s *Server) linkImports(a *Account, cs changes) (left []error) {
	set := a.set.Load()
	s.cycles.Forget(a.name)
	delete(s.cyclic, a)
	var had []accounts.Import
	for _, im := range set.Imports {
		r, err := im.Route(a.name)
		from := s.configured(im.Account)
		switch {
		case err != nil:
		case from == nil:
			err = errNotThere
		case from.offer.Grants(&im, a.name) == nil:
			err = errors.New("it does not export that")
		case slices.ContainsFunc(had, im.Same):
			err = errors.New("it is imported twice")
		default:
			if cycle := s.cycles.Add(a.name, &im, r); cycle != nil {
				s.cyclic[a] = true
				err = fmt.Errorf("the imports form a cycle: %v", cycle)
			}
		}
		if err != nil {
			left = append(left, fmt.Errorf("import of %q from account %s: %w", im.Subject, im.Account, err))
			continue
		}
		had = append(had, im)
	}
	s.setImports(a, had, cs)
	return left
}

// configured returns the settings of the named account, or nil if it is not configured.
func (s *Server) configured(name string) *accountSettings {
	if a := s.known(name); a != nil {
		if set := a.set.Load(); set.offer != nil {
			return set
		}
	}
	return nil
}

// Label returns the account's display name, which defaults to its name.
func (a *Account) Label() string { return cmp.Or(a.set.Load().Label, a.name) }

// known returns the named account, or nil if it has not been created.
func (s *Server) known(name string) *Account {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	return s.accounts[name]
}
