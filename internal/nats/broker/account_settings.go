package broker

import (
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
)

// AccountOptions hold an account's exports, imports and limits. Users refer to the account in
// [User.Account].
type AccountOptions struct {
	accounts.Account
	Label string // display name; empty means Name
	// Mappings rewrite the subjects that the account's clients publish to, as [Options.Mappings] do
	// for [GlobalAccount].
	Mappings []transform.Mapping

	// The following limits apply in addition to the server-wide ones in Options. 0 means no limit,
	// and a negative value allows nothing.
	MaxConn    int // concurrent clients of the account
	MaxLeafs   int // accepted leaf nodes of the account, on each node
	MaxSubs    int // subscriptions of one client
	MaxPayload int // bytes of header and data of one message

	// TraceDest receives the traces of messages that have a sampled traceparent header; empty turns
	// that off. TraceSampling is the percentage of those messages to trace; 0 means all.
	TraceDest     string
	TraceSampling int
}

// accountSettings are compiled AccountOptions. They are immutable; a reload replaces them.
type accountSettings struct {
	AccountOptions
	maps  *transform.Map        // nil: no mappings
	offer *accounts.ExportIndex // the account's exports; nil if the account is not configured
	live  bool                  // the account was added at run time by SetAccount, not by Options
}

// newAccounts validates and compiles the accounts of o.
func newAccounts(o *Options) (map[string]*accountSettings, error) {
	maps, err := newMap(&AccountOptions{Mappings: o.Mappings}, o)
	if err != nil {
		return nil, err
	}
	all := map[string]*accountSettings{GlobalAccount: {maps: maps, offer: &accounts.ExportIndex{}}}
	list := make([]accounts.Account, len(o.Accounts))
	for i, a := range o.Accounts {
		if all[a.Name] != nil || a.Name == "" {
			return nil, fmt.Errorf("account %q: the name is taken, or empty", a.Name)
		}
		if maps, err = newMap(&a, o); err != nil {
			return nil, fmt.Errorf("account %q: %w", a.Name, err)
		}
		all[a.Name], list[i] = &accountSettings{AccountOptions: a, maps: maps, offer: a.ExportIndex()}, a.Account
	}
	if wrong := accounts.Check(list); wrong != nil {
		return nil, fmt.Errorf("account %q: %w", list[wrong[0].Account].Name, wrong[0])
	}
	return all, nil
}

// applyAccounts updates all accounts to match the given settings. It keeps unchanged import routes.
// The caller holds s.reload, unless the server is still being created.
func (s *Server) applyAccounts(set *settings) {
	for name := range set.accounts {
		s.account(name)
	}
	cs := changes{}
	for _, a := range s.allAccounts() {
		now := set.accounts[a.name]
		if now == nil {
			if a.set.Load().live {
				continue
			}
			now = &accountSettings{}
		}
		a.set.Store(now)
		a.connsChanged()
		a.deriveInterest()
	}
	for _, a := range s.allAccounts() {
		if now := a.set.Load(); !now.live {
			s.setImports(a, now.Imports, cs)
		}
	}
	cs.apply()
}

// changes holds the import routes to remove and to add, by source account.
type changes map[*Account]*change

type change struct{ out, in []*importRoute }

func (cs changes) at(a *Account) *change {
	if cs[a] == nil {
		cs[a] = &change{}
	}
	return cs[a]
}

// setImports replaces the account's imports, which must all be valid. It keeps the routes of
// unchanged imports.
func (s *Server) setImports(a *Account, imports []accounts.Import, cs changes) {
	old := a.imports
	a.imports = nil
	var specs []importRouteSpec
	for _, im := range imports {
		spec := importRouteSpec{importer: a.name, Import: im}
		if e := s.account(im.Account).set.Load().offer.Grants(&im, a.name); e != nil {
			spec.answers, spec.threshold, spec.latency = e.Answers, e.Threshold, e.Latency
			spec.traces = im.AllowTrace || e.AllowTrace
		}
		specs = append(specs, spec)
		if long, ok := longAckImport(im, imports); ok {
			spec.Import = long
			specs = append(specs, spec)
		}
	}
	for _, spec := range specs {
		if a.imports == nil {
			a.imports = make(map[importRouteSpec]*importRoute, len(specs))
		}
		if a.imports[spec] != nil { // two imports can have the same long form
			continue
		}
		x := old[spec]
		if x == nil {
			x = s.newImportRoute(spec)
			c := cs.at(x.acc)
			c.in = append(c.in, x)
		}
		delete(old, spec)
		a.imports[spec] = x
	}
	for _, x := range old {
		// Close the route only if its import is gone. If the import merely changed, publishers that
		// have already looked up the old route can still use it, so no message is lost.
		x.closed.Store(!slices.ContainsFunc(specs, func(spec importRouteSpec) bool { return x.Same(spec.Import) }))
		c := cs.at(x.acc)
		c.out = append(c.out, x)
	}
}

// apply adds and removes the collected import routes in the subject indexes of their accounts.
func (cs changes) apply() {
	places := func(list []*importRoute) []subject.Place[destination] {
		at := make([]subject.Place[destination], len(list))
		for i, x := range list {
			at[i] = subject.Place[destination]{Subject: x.subject, V: x}
		}
		return at
	}
	for a, c := range cs {
		a.index.Exchange(places(c.out), places(c.in))
		a.own.Add(int64(len(c.in) - len(c.out)))
		gone := make(map[*importRoute]bool, len(c.out))
		for _, x := range c.out {
			gone[x] = true
		}
		outlets := slices.Clone(c.in)
		if old := a.outRoutes.Load(); old != nil {
			for _, x := range *old {
				if !gone[x] {
					outlets = append(outlets, x)
				}
			}
		}
		a.outRoutes.Store(nil)
		if len(outlets) > 0 {
			a.outRoutes.Store(&outlets)
		}
		a.refreshWatches()
		a.deriveInterest()
	}
}

// minLimit returns the stricter of two limits, where 0 means no limit.
func minLimit(a, b int) int {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
