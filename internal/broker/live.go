package broker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/accounts"
)

// Accounts that come, change and go while the server runs, one by one. Each costs what it
// shares with others, however many there are.

// errNotThere is why an import cannot be had yet.
var errNotThere = errors.New("there is no such account")

// SetAccount adds an account, or replaces what is known of it, while the server runs.
// [Server.Reload] leaves it alone, unless its options name it too.
//
// Imports that can not be had are left out, its own, which it returns, and those of accounts
// that it exports to. They are had as soon as something changes that was in their way. Clients
// beyond a lower MaxConn are disconnected. Whether the others may stay is left to
// [Server.Reconsider].
func (s *Server) SetAccount(o AccountOptions) (left []error, err error) {
	if o.Name == "" || o.Name == GlobalAccount {
		return nil, fmt.Errorf("account %q: the name is taken, or empty", o.Name)
	}
	maps, err := newMap(&o, &s.set.Load().Options)
	if err != nil {
		return nil, fmt.Errorf("account %q: %w", o.Name, err)
	}
	return s.replace(o.Name, &accountSettings{AccountOptions: o, maps: maps, offer: o.Offer(), live: true}), nil
}

// RemoveAccount takes out an account that [Server.SetAccount] has added. Its clients stay until
// [Server.Reconsider].
func (s *Server) RemoveAccount(name string) { s.replace(name, &accountSettings{}) }

// replace gives an account its settings.
func (s *Server) replace(name string, set *accountSettings) (left []error) {
	a := s.account(name)
	s.reload.Lock()
	for _, im := range a.set.Load().Imports {
		delete(s.importers[im.Account], a)
	}
	a.set.Store(set)
	a.connsChanged()
	for _, im := range set.Imports {
		if s.importers[im.Account] == nil {
			s.importers[im.Account] = make(map[*Account]bool)
		}
		s.importers[im.Account][a] = true
	}
	cs := changes{}
	left = s.link(a, cs)
	for other := range s.importers[name] {
		s.link(other, cs)
	}
	for _, other := range slices.Collect(maps.Keys(s.circular)) {
		s.link(other, cs)
	}
	cs.apply()
	s.reload.Unlock()
	a.ExpelSurplus(0)
	return left
}

// link has a live account import what it can, and returns why not the rest. The caller holds
// s.reload.
func (s *Server) link(a *Account, cs changes) (left []error) {
	set := a.set.Load()
	s.circles.Forget(a.name)
	delete(s.circular, a)
	var had []accounts.Import
	for _, im := range set.Imports {
		r, err := im.Route(a.name)
		from := s.shares(im.Account)
		switch {
		case err != nil:
		case from == nil:
			err = errNotThere
		case from.offer.Grants(&im, a.name) == nil:
			err = errors.New("it does not export that")
		case slices.ContainsFunc(had, im.Same):
			err = errors.New("it is imported twice")
		default:
			if circle := s.circles.Add(a.name, &im, r); circle != nil {
				s.circular[a] = true
				err = fmt.Errorf("messages would go round in circles: %v", circle)
			}
		}
		if err != nil {
			left = append(left, fmt.Errorf("import of %q from account %s: %w", im.Subject, im.Account, err))
			continue
		}
		had = append(had, im)
	}
	s.connect(a, had, cs)
	return left
}

// shares returns what an account shares; nil if there is none of that name.
func (s *Server) shares(name string) *accountSettings {
	if a := s.known(name); a != nil {
		if set := a.set.Load(); set.offer != nil {
			return set
		}
	}
	return nil
}

// Label returns how people call the account: by its name, if nobody has said otherwise.
func (a *Account) Label() string { return cmp.Or(a.set.Load().Label, a.name) }

// known returns the account of that name if somebody has asked for it before.
func (s *Server) known(name string) *Account {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	return s.accounts[name]
}
