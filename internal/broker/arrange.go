package broker

import (
	"fmt"
	"slices"

	"petiole/internal/accounts"
	"petiole/internal/subject"
	"petiole/internal/subject/transform"
)

// AccountOptions describe an account: what it shares with others, and its limits. Its
// users name it in [User.Account].
type AccountOptions struct {
	accounts.Account
	Label string // how people call it; empty: by its name
	// Mappings send what its clients publish elsewhere, as [Options.Mappings] do for
	// [GlobalAccount].
	Mappings []transform.Mapping

	// 0 is as Options have it, which counts as well; less permits none.
	MaxConn    int // clients of the account at the same time
	MaxSubs    int // subscriptions of one client
	MaxPayload int // octets of header and data of one message

	// TraceDest is where traces of messages go that are traced elsewhere, as the header
	// traceparent says; empty: nowhere. TraceSampling is how many of 100; 0: all.
	TraceDest     string
	TraceSampling int
}

// accountSettings are AccountOptions made ready for use. They do not change; a reload
// replaces them.
type accountSettings struct {
	AccountOptions
	maps  *transform.Map  // nil: no mappings
	offer *accounts.Offer // nil: nobody has configured the account
	live  bool            // SetAccount has
}

// newAccounts checks what accounts share and makes it ready for use.
func newAccounts(o *Options) (map[string]*accountSettings, error) {
	maps, err := newMap(&AccountOptions{Mappings: o.Mappings}, o)
	if err != nil {
		return nil, err
	}
	all := map[string]*accountSettings{GlobalAccount: {maps: maps, offer: &accounts.Offer{}}}
	list := make([]accounts.Account, len(o.Accounts))
	for i, a := range o.Accounts {
		if all[a.Name] != nil || a.Name == "" {
			return nil, fmt.Errorf("account %q: the name is taken, or empty", a.Name)
		}
		if maps, err = newMap(&a, o); err != nil {
			return nil, fmt.Errorf("account %q: %w", a.Name, err)
		}
		all[a.Name], list[i] = &accountSettings{AccountOptions: a, maps: maps, offer: a.Offer()}, a.Account
	}
	if wrong := accounts.Check(list); wrong != nil {
		return nil, fmt.Errorf("account %q: %w", list[wrong[0].Account].Name, wrong[0])
	}
	return all, nil
}

// arrange has all accounts be as set says. What has not changed stays untouched. The
// caller holds s.reload, unless the server is new.
func (s *Server) arrange(set *settings) {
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
	}
	for _, a := range s.allAccounts() {
		if now := a.set.Load(); !now.live {
			s.connect(a, now.Imports, cs)
		}
	}
	cs.apply()
}

// changes are the passages that accounts lose and get, by the account that messages come from.
type changes map[*Account]*change

type change struct{ out, in []*passage }

func (cs changes) at(a *Account) *change {
	if cs[a] == nil {
		cs[a] = &change{}
	}
	return cs[a]
}

// connect has the account import what imports says, all of which it can have. What it has
// already stays untouched.
func (s *Server) connect(a *Account, imports []accounts.Import, cs changes) {
	old := a.imports
	a.imports = nil
	for _, im := range imports {
		spec := passageSpec{importer: a.name, Import: im}
		if e := s.account(im.Account).set.Load().offer.Grants(&im, a.name); e != nil {
			spec.answers, spec.threshold, spec.latency = e.Answers, e.Threshold, e.Latency
			spec.traces = im.AllowTrace || e.AllowTrace
		}
		if a.imports == nil {
			a.imports = make(map[passageSpec]*passage, len(imports))
		}
		x := old[spec]
		if x == nil {
			x = s.newPassage(spec)
			c := cs.at(x.acc)
			c.in = append(c.in, x)
		}
		delete(old, spec)
		a.imports[spec] = x
	}
	for _, x := range old {
		// Who has looked up one that is only replaced may still pass it.
		x.closed.Store(!slices.ContainsFunc(imports, x.Same))
		c := cs.at(x.acc)
		c.out = append(c.out, x)
	}
}

// apply changes the accounts' indexes.
func (cs changes) apply() {
	places := func(list []*passage) []subject.Place[destination] {
		at := make([]subject.Place[destination], len(list))
		for i, x := range list {
			at[i] = subject.Place[destination]{Subject: x.subject, V: x}
		}
		return at
	}
	for a, c := range cs {
		a.index.Exchange(places(c.out), places(c.in))
		a.own.Add(int64(len(c.in) - len(c.out)))
		gone := make(map[*passage]bool, len(c.out))
		for _, x := range c.out {
			gone[x] = true
		}
		outlets := slices.Clone(c.in)
		if old := a.outlets.Load(); old != nil {
			for _, x := range *old {
				if !gone[x] {
					outlets = append(outlets, x)
				}
			}
		}
		a.outlets.Store(nil)
		if len(outlets) > 0 {
			a.outlets.Store(&outlets)
		}
		a.rearranged()
	}
}

// least returns the smaller of two limits, of which 0 is none.
func least(a, b int) int {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
