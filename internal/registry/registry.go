// Package registry has the accounts of an operator while a program runs. It finds them when
// somebody logs in or imports from them, gives broker and JetStream what their JWTs say, and
// decides who may log in.
package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/accounts"
	"petiole/internal/broker"
	"petiole/internal/jetstream"
	"petiole/internal/operator"
	"petiole/internal/resolver"
)

// Options configure a [Registry].
type Options struct {
	Trust    *operator.Trust
	Resolver resolver.Resolver
	Sentinel string   // the JWT of clients that have none; empty: they are refused
	Pinned   []string // the only accounts that users may be of; empty: all
	// Callout decides about the clients of an account that leaves it to an authorization
	// service, and about the service itself; u is as whom they have come. Nil: none of them is
	// let in.
	Callout func(ctx context.Context, l *broker.Login, a *operator.Account, u *jwt.UserClaims) (*broker.Admission, error)
	Log     *slog.Logger
}

// Registry has accounts. Its methods may be called by several goroutines.
type Registry struct {
	o      Options
	broker *broker.Server
	engine *jetstream.Engine // nil: no JetStream
	life   context.Context
	end    context.CancelFunc

	mu       sync.RWMutex
	accounts map[string]*entry
	// importers are the accounts that import from the one of the key.
	importers map[string]map[string]bool
	searches  map[string]*search
	wanted    map[string]bool   // accounts that have streams, and were not to be had
	changes   uint64            // counts calls of Update
	changed   map[string]uint64 // the last one for each account
}

// entry is an account that has been found.
type entry struct {
	*operator.Account
	token   string
	placed  time.Time
	shown   bool // to the broker, with imports
	imports []accounts.Import
	timer   *time.Timer // for when something expires; nil: nothing does
	tried   time.Time   // when the resolver was last asked about it
	missing bool        // accounts that it imports from
}

// search is a question to the resolver, for all who wait for the answer.
type search struct {
	done chan struct{}
	err  error
}

// New returns a registry without accounts.
func New(o Options) *Registry {
	r := &Registry{
		o: o, accounts: make(map[string]*entry), importers: make(map[string]map[string]bool),
		searches: make(map[string]*search), wanted: make(map[string]bool), changed: make(map[string]uint64),
	}
	r.life, r.end = context.WithCancel(context.Background())
	return r
}

// Serve names those who are given the accounts, before the first client comes; engine may be nil.
// system is the system account; empty: there is none. It is there for the server's own requests
// even while its JWT is not to be had. Accounts that have streams are looked for at once, as their
// streams have work to do without clients.
func (r *Registry) Serve(b *broker.Server, engine *jetstream.Engine, system string) error {
	r.broker, r.engine = b, engine
	if engine != nil {
		for _, s := range engine.Streams() {
			r.wanted[s.Account()] = true
		}
		for _, d := range engine.OfflineStreams() {
			r.wanted[d.Account] = true
		}
		delete(r.wanted, broker.GlobalAccount)
	}
	early := slices.Collect(maps.Keys(r.wanted))
	if system != "" {
		var o broker.AccountOptions
		o.Name = system
		if _, err := b.SetAccount(o); err != nil {
			return err
		}
		early = append(early, system)
	}
	var all sync.WaitGroup
	for _, key := range early {
		all.Go(func() {
			if err := r.find(r.life, key); err != nil {
				r.o.Log.Warn("an account that is needed from the start is not to be had; it is looked for again", "account", key, "err", err)
				go r.insist(key)
			}
		})
	}
	all.Wait()
	return nil
}

// Close ends searches.
func (r *Registry) Close() { r.end() }

// The resolver is asked about one account again at most this often, and at least so often while
// it is needed.
const (
	retryLeast = time.Second
	retryMost  = time.Minute
)

// insist looks for an account until it is there.
func (r *Registry) insist(key string) {
	for pause := retryLeast; ; pause = min(2*pause, retryMost) {
		select {
		case <-r.life.Done():
			return
		case <-time.After(pause):
		}
		if r.have(key) != nil || r.find(r.life, key) == nil {
			return
		}
	}
}

// Admit decides about a client, as [broker.Options] have it.
func (r *Registry) Admit(ctx context.Context, l *broker.Login) (*broker.Admission, error) {
	u, key, err := operator.ReadUser(l.JWT)
	if err != nil && r.o.Sentinel != "" {
		l.JWT = r.o.Sentinel
		u, key, err = operator.ReadUser(l.JWT)
	}
	if err != nil {
		return nil, err
	}
	a := r.have(key)
	if l.Admitted == nil { // whoever is connected needs nothing that others would have to be asked for
		a, err = r.Account(ctx, key)
	} else if a == nil {
		err = fmt.Errorf("account %s: %w", key, errDeleted)
	}
	switch {
	case err != nil:
		return nil, err
	case len(r.o.Pinned) > 0 && !slices.Contains(r.o.Pinned, key):
		return nil, fmt.Errorf("account %s is not one of resolver_pinned_accounts", a)
	case !a.Callout.IsEnabled():
		return a.Admit(l, u, time.Now())
	case r.o.Callout == nil:
		return nil, fmt.Errorf("account %s leaves logins to an authorization service, and none can be asked", a)
	}
	return r.o.Callout(ctx, l, a, u)
}

// Account returns the account of that key, which is looked for if it is not there, or not
// valid any more. If only accounts are missing that it imports from, nobody waits for those.
func (r *Registry) Account(ctx context.Context, key string) (*operator.Account, error) {
	r.mu.RLock()
	e := r.accounts[key]
	valid := e != nil && e.Current(time.Now()) == nil
	recent := e != nil && time.Since(e.tried) < retryLeast
	partial := e != nil && e.missing
	r.mu.RUnlock()
	if valid && partial && !recent {
		r.seek(key)
	}
	if valid || recent {
		return e.Account, nil
	}
	err := r.find(ctx, key)
	if a := r.have(key); a != nil {
		return a, nil
	}
	return nil, fmt.Errorf("account %s: %w", key, cmp.Or(err, errDeleted))
}

var errDeleted = errors.New("it has been deleted")

// have returns the account of that key; nil if it has not been found.
func (r *Registry) have(key string) *operator.Account {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if e := r.accounts[key]; e != nil {
		return e.Account
	}
	return nil
}

// seek has the resolver asked about an account. Who asks at the same time shares the answer.
func (r *Registry) seek(key string) *search {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.searches[key]
	if s == nil {
		s = &search{done: make(chan struct{})}
		r.searches[key] = s
		go r.search(key, s, r.changes)
	}
	return s
}

// find waits for what the resolver says about an account.
func (r *Registry) find(ctx context.Context, key string) error {
	s := r.seek(key)
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// found is what a search has found about an account.
type found struct {
	key, token string
	// Account is nil unless the JWT is the operator's. It is set beside err if the JWT has expired
	// or is not valid yet: such a one brings no account into use, but replaces an older one.
	*operator.Account
	err error
}

// search finds an account, and those that it imports from. began is how many changes there had
// been.
func (r *Registry) search(key string, s *search, began uint64) {
	ctx, cancel := context.WithTimeout(r.life, resolver.DefaultTimeout)
	defer cancel()
	all := r.collect(ctx, key)
	r.mu.Lock()
	for r.outrun(all, began) {
		began = r.changes
		r.mu.Unlock()
		all = r.collect(ctx, key)
		r.mu.Lock()
	}
	s.err = all[0].err
	var replaced []string
	for _, f := range slices.Backward(all) { // those that are imported from first
		switch e := r.accounts[f.key]; {
		case f.err != nil && e == nil:
			r.o.Log.Warn("account not found", "account", f.key, "err", f.err)
		case f.Account == nil:
			e.tried = time.Now()
		case r.changed[f.key] > began:
			// Update has seen to it since.
		case e == nil:
			r.place(f.Account, f.token)
		case e.token != f.token && !f.Issued.Before(e.Issued):
			r.place(f.Account, f.token)
			replaced = append(replaced, f.key)
		default:
			e.tried = time.Now()
			r.show(e) // what it imports may be there by now
		}
	}
	delete(r.searches, key)
	close(s.done)
	r.mu.Unlock()
	for _, key := range replaced {
		r.broker.Reconsider(key)
	}
}

// outrun reports whether an account that is not in use has changed since a search for it began:
// Update leaves those alone, so that nobody else looks at the change. The lock is held.
func (r *Registry) outrun(all []*found, began uint64) bool {
	return slices.ContainsFunc(all, func(f *found) bool { return r.accounts[f.key] == nil && r.changed[f.key] > began })
}

// collect asks the resolver about an account, and about those that it imports from and that are
// not there.
func (r *Registry) collect(ctx context.Context, key string) (all []*found) {
	asked := map[string]bool{key: true}
	for todo := []string{key}; len(todo) > 0; {
		round := make([]*found, len(todo))
		var wg sync.WaitGroup
		for i, key := range todo {
			wg.Go(func() { round[i] = r.fetch(ctx, key) })
		}
		wg.Wait()
		all = append(all, round...)
		todo = nil
		for _, f := range round {
			if f.err != nil {
				continue
			}
			for _, from := range f.Exporters() {
				if !asked[from] && r.have(from) == nil {
					asked[from] = true
					todo = append(todo, from)
				}
			}
		}
	}
	return all
}

// fetch asks the resolver about one account.
func (r *Registry) fetch(ctx context.Context, key string) *found {
	f := &found{key: key}
	if f.token, f.err = r.o.Resolver.Fetch(ctx, key); f.err == nil {
		f.Account, f.err = r.read(key, f.token)
	}
	if f.err == nil {
		f.err = f.Current(time.Now())
	}
	return f
}

var errOther = errors.New("the JWT is that of another account")

// read reads the JWT of the account of that key.
func (r *Registry) read(key, token string) (*operator.Account, error) {
	a, err := r.o.Trust.Account(token)
	if err == nil && a.Key != key {
		return nil, fmt.Errorf("%w: %s", errOther, a)
	}
	return a, err
}

// Signs reports whether the operator signs with the key.
func (r *Registry) Signs(key string) bool { return r.o.Trust.Signs(key) }

// Check says why pushed claims are refused. Expired ones end the account, unless the resolver has
// newer ones: a stale copy must not lock users out.
func (r *Registry) Check(claims *jwt.AccountClaims) error {
	if err := r.o.Trust.Check(claims); err != nil {
		return err
	}
	err := operator.Current(claims, time.Now())
	if !errors.Is(err, broker.ErrAccountExpired) {
		return err
	}
	ctx, cancel := context.WithTimeout(r.life, resolver.DefaultTimeout)
	defer cancel()
	if held := r.fetch(ctx, claims.Subject); held.Account != nil && held.Issued.Unix() > claims.IssuedAt {
		return err
	}
	return nil
}

// Serves reports whether the account is in use.
func (r *Registry) Serves(key string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.accounts[key] != nil || r.wanted[key] || len(r.importers[key]) > 0
}

// Current returns the JWT that counts for an account in use, since when it does, and whether all
// accounts that it imports from are there. Without such an account it is empty.
func (r *Registry) Current(key string) (token string, since time.Time, complete bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if e := r.accounts[key]; e != nil {
		return e.token, e.placed, !e.missing
	}
	return "", time.Time{}, false
}

// Update has an account that is in use be what the resolver has by now. Its clients are asked
// for again, and stay if they may; without a JWT they have to leave, and its streams rest until
// there is one again. An error says why the JWT does not count; then all stays as it was.
func (r *Registry) Update(key string) error {
	r.mu.Lock()
	r.changes++
	r.changed[key] = r.changes
	began := r.changes
	r.mu.Unlock()
	if !r.Serves(key) {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.life, resolver.DefaultTimeout)
	defer cancel()
	f := r.fetch(ctx, key)
	if f.Account == nil && !errors.Is(f.err, resolver.ErrUnknown) {
		return f.err
	}
	r.mu.Lock()
	e := r.accounts[key]
	switch {
	case r.changed[key] != began || e != nil && e.token == f.token && !e.missing:
		r.mu.Unlock() // somebody else sees to it, or nothing has changed
		return nil
	case f.err == nil, f.Account != nil && e != nil:
		r.place(f.Account, f.token)
	case e != nil:
		r.remove(e)
	}
	r.mu.Unlock()
	r.broker.Reconsider(key)
	return nil
}

// remove takes out an account. The lock is held.
func (r *Registry) remove(e *entry) {
	r.forget(e)
	delete(r.accounts, e.Key)
	if r.engine != nil {
		r.wanted[e.Key] = len(r.engine.StreamsOf(e.Key)) > 0
		r.engine.SetAccount(e.Key, nil)
	}
	r.broker.RemoveAccount(e.Key)
	r.refresh(e.Key)
}

// place has an account be what its JWT says. The lock is held.
func (r *Registry) place(a *operator.Account, token string) {
	now := time.Now()
	e := &entry{Account: a, token: token, placed: now, tried: now}
	if old := r.accounts[a.Key]; old != nil {
		r.forget(old)
	}
	r.accounts[a.Key] = e
	delete(r.wanted, a.Key)
	if r.engine != nil { // before clients come, who may publish at once
		r.engine.SetAccount(a.Key, a.JetStream)
	}
	if err := a.Current(now); err != nil {
		r.o.Log.Warn("the account's newest JWT admits no user", "account", a.String(), "reason", err)
	}
	for _, p := range r.show(e) {
		r.o.Log.Warn("part of an account is left out", "account", a.String(), "problem", p)
	}
	r.refresh(a.Key)
}

// refresh shows the accounts anew that import from the one of the key. The lock is held.
func (r *Registry) refresh(key string) {
	for _, importer := range slices.Collect(maps.Keys(r.importers[key])) {
		if e := r.accounts[importer]; e != nil && importer != key {
			r.show(e)
		}
	}
}

// forget undoes what the registry has noted about an entry. The lock is held.
func (r *Registry) forget(e *entry) {
	if e.timer != nil {
		e.timer.Stop()
	}
	for _, key := range e.Exporters() {
		delete(r.importers[key], e.Key)
	}
	e.timer = nil
}

// show gives the broker an account as it is now. It returns what is wrong with it. The lock
// is held.
func (r *Registry) show(e *entry) []error {
	r.forget(e)
	e.missing = false
	now := time.Now()
	v := e.View(func(key string) *operator.Account {
		if from := r.accounts[key]; from != nil {
			return from.Account
		}
		e.missing = true
		return nil
	}, now)
	var left []error
	if !e.shown || !slices.Equal(e.imports, v.Imports) { // the rest is as the JWT says
		var err error
		if left, err = r.broker.SetAccount(v.AccountOptions); err != nil {
			r.o.Log.Error("account not changed", "account", e.String(), "err", err)
		}
	}
	e.shown, e.imports = true, v.Imports
	for _, key := range e.Exporters() {
		if r.importers[key] == nil {
			r.importers[key] = make(map[string]bool)
		}
		r.importers[key][e.Key] = true
	}
	next := e.Expires
	if !v.Until.IsZero() && (next.IsZero() || v.Until.Before(next)) {
		next = v.Until
	}
	if next.After(now) {
		e.timer = time.AfterFunc(next.Sub(now), func() { r.expire(e) })
	}
	return append(v.Problems, left...)
}

// expire looks at an account of which something has expired.
func (r *Registry) expire(e *entry) {
	r.mu.Lock()
	if r.accounts[e.Key] != e {
		r.mu.Unlock()
		return
	}
	r.show(e)
	r.mu.Unlock()
	if e.Current(time.Now()) != nil {
		_ = r.find(r.life, e.Key) // it may have been renewed where it is kept
		r.broker.Reconsider(e.Key)
	}
}
