// Package manager manages an operator's accounts at run time. It loads an account when a user logs
// in or another account imports from it. It applies the account's JWT to the broker and to
// JetStream, and it decides logins.
package manager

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

	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/resolver"
	"petiole/internal/nats/broker"
	"petiole/node/access/operator"
)

// Options configure a [Registry].
type Options struct {
	Trust    *operator.Trust
	Resolver resolver.Resolver
	Sentinel string   // the user JWT for clients that present no valid one; if it is empty, such clients are refused
	Pinned   []string // the only accounts whose users may log in; empty means all
	// Callout decides the logins of an account that uses an authorization service, including the
	// logins of that service itself. u is the JWT that the client presented. If Callout is nil, all
	// these logins are refused.
	Callout func(ctx context.Context, l *broker.Login, a *operator.Account, u *jwt.UserClaims) (*broker.Admission, error)
	Log     *slog.Logger
}

// Registry holds the loaded accounts. It is safe for concurrent use.
type Registry struct {
	o      Options
	broker *broker.Server
	engine *jetstream.Engine // nil: no JetStream
	life   context.Context
	end    context.CancelFunc

	// current has the *operator.Account of each entry. It needs no lock, because the engine reads it during
	// calls that the registry makes under mu.
	current sync.Map

	mu       sync.RWMutex
	accounts map[string]*entry
	// importers maps an account's key to the accounts that import from it.
	importers map[string]map[string]bool
	searches  map[string]*search
	wanted    map[string]bool   // accounts that are needed without clients, but could not be loaded
	changes   uint64            // counts calls of Update
	changed   map[string]uint64 // for each account, the value that Registry.changes had when Update was last called for the account
}

// entry is a loaded account.
type entry struct {
	*operator.Account
	token   string
	placed  time.Time
	applied bool // the account has been passed to the broker; the next field holds the imports that it had then
	imports []accounts.Import
	timer   *time.Timer // fires when the account's JWT or one of its activation tokens next expires; may be nil
	tried   time.Time   // when the resolver was last asked for the account
	missing bool        // this account imports from an account that is not loaded
}

// search is a running resolver lookup, shared by all callers that need the account.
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

// Serve connects the registry to the broker and to the JetStream engine. The engine may be nil.
// Call Serve before the first client connects. system is the system account, or empty. That account
// exists for the server's own use even while its JWT is unavailable. Accounts that have streams are
// loaded at once, because streams work without clients.
func (r *Registry) Serve(b *broker.Server, engine *jetstream.Engine, system string) error {
	r.broker, r.engine = b, engine
	var early []string
	if engine != nil {
		for _, s := range engine.Streams() {
			early = append(early, s.Account())
		}
		for _, d := range engine.OfflineStreams() {
			early = append(early, d.Account)
		}
	}
	if system != "" {
		var o broker.AccountOptions
		o.Name = system
		if _, err := b.SetAccount(o); err != nil {
			return err
		}
		early = append(early, system)
	}
	r.Need(early...)
	return nil
}

// Need loads accounts that must work although no client has logged in to them. It waits for the first
// attempt, and retries in the background. It ignores the global account.
func (r *Registry) Need(keys ...string) {
	var all sync.WaitGroup
	r.mu.Lock()
	for _, key := range keys {
		if key == "" || key == broker.GlobalAccount || r.accounts[key] != nil || r.wanted[key] {
			continue
		}
		r.wanted[key] = true
		all.Go(func() {
			if err := r.find(r.life, key); err != nil {
				r.o.Log.Warn("cannot load an account that is needed at startup; retrying", "account", key, "err", err)
				go r.retryFind(key)
			}
		})
	}
	r.mu.Unlock()
	all.Wait()
}

// Close cancels the resolver lookups that are running.
func (r *Registry) Close() { r.end() }

// The bounds of the interval between two resolver lookups of an account that is needed but missing.
const (
	retryLeast = time.Second
	retryMost  = time.Minute
)

// retryFind retries loading an account until that succeeds.
func (r *Registry) retryFind(key string) {
	var backoff retry.Backoff
	for retry.Sleep(r.life, backoff.Next(retryLeast, retryMost)) {
		if r.loaded(key) != nil || r.find(r.life, key) == nil {
			return
		}
	}
}

// Admit decides a login, and is meant for the field Admit of [broker.Options].
func (r *Registry) Admit(ctx context.Context, l *broker.Login) (*broker.Admission, error) {
	u, key, err := operator.ReadUser(l.JWT)
	if err != nil && r.o.Sentinel != "" {
		l.JWT = r.o.Sentinel
		u, key, err = operator.ReadUser(l.JWT)
	}
	if err != nil {
		return nil, err
	}
	a := r.loaded(key)
	if l.Admitted == nil { // only a new login may wait for the resolver; checking a connected client again uses the account as it is loaded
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
		return nil, fmt.Errorf("account %s requires an authorization service, but this server cannot call one", a)
	}
	return r.o.Callout(ctx, l, a, u)
}

// Account returns the account with that key. It asks the resolver if the account is not loaded or
// has expired. It does not wait for missing accounts that this one imports from.
func (r *Registry) Account(ctx context.Context, key string) (*operator.Account, error) {
	r.mu.RLock()
	e := r.accounts[key]
	valid := e != nil && e.Current(time.Now()) == nil
	recent := e != nil && time.Since(e.tried) < retryLeast
	partial := e != nil && e.missing
	r.mu.RUnlock()
	if valid && partial && !recent {
		r.startSearch(key)
	}
	if valid || recent {
		return e.Account, nil
	}
	err := r.find(ctx, key)
	if a := r.loaded(key); a != nil {
		return a, nil
	}
	return nil, fmt.Errorf("account %s: %w", key, cmp.Or(err, errDeleted))
}

var errDeleted = errors.New("it has been deleted")

// loaded returns the account with that key, or nil if it is not loaded.
func (r *Registry) loaded(key string) *operator.Account {
	r.mu.RLock() // wait until an install has reached the broker
	defer r.mu.RUnlock()
	return r.peek(key)
}

// peek is loaded without the lock.
func (r *Registry) peek(key string) *operator.Account {
	found, _ := r.current.Load(key)
	a, _ := found.(*operator.Account)
	return a
}

// startSearch starts a resolver lookup of an account, or returns the lookup that is already
// running.
func (r *Registry) startSearch(key string) *search {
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

// find looks an account up at the resolver and waits for the result.
func (r *Registry) find(ctx context.Context, key string) error {
	s := r.startSearch(key)
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// found is the result of fetching one account.
type found struct {
	key, token string
	// Account is the decoded JWT, or nil if no trusted operator signed it. Both Account and err are
	// set if the JWT has expired or is not valid yet. Such a JWT does not load a new account, but
	// does replace the older JWT of a loaded one.
	*operator.Account
	err error
}

// search loads an account and the accounts that it imports from. began is the value of r.changes at
// the start.
func (r *Registry) search(key string, s *search, began uint64) {
	ctx, cancel := context.WithTimeout(r.life, resolver.DefaultTimeout)
	defer cancel()
	all := r.collect(ctx, key)
	r.mu.Lock()
	for r.changedSince(all, began) {
		began = r.changes
		r.mu.Unlock()
		all = r.collect(ctx, key)
		r.mu.Lock()
	}
	s.err = all[0].err
	var replaced []string
	for _, f := range slices.Backward(all) { // in reverse order, so that an account is installed before those that import from it
		switch e := r.accounts[f.key]; {
		case f.err != nil && e == nil:
			r.o.Log.Warn("account not found", "account", f.key, "err", f.err)
		case f.Account == nil:
			e.tried = time.Now()
		case r.changed[f.key] > began:
			// Keep the loaded entry: Update has applied a newer JWT of this account during the
			// search.
		case e == nil:
			r.install(f.Account, f.token)
		case e.token != f.token && !f.Issued.Before(e.Issued):
			r.install(f.Account, f.token)
			replaced = append(replaced, f.key)
		default:
			e.tried = time.Now()
			r.applyToBroker(e) // the account's JWT is unchanged, but the accounts that it imports from may be loaded now, so apply it again
		}
	}
	delete(r.searches, key)
	close(s.done)
	r.mu.Unlock()
	for _, key := range replaced {
		r.broker.Reconsider(key)
	}
}

// changedSince reports whether Update was called, after this lookup began, for one of the fetched
// accounts that is not loaded yet. Update ignores accounts that are not loaded, so the lookup must
// fetch them again. The caller holds the lock.
func (r *Registry) changedSince(all []*found, began uint64) bool {
	return slices.ContainsFunc(all, func(f *found) bool { return r.accounts[f.key] == nil && r.changed[f.key] > began })
}

// collect fetches an account and, transitively, the accounts that it imports from and that are not
// loaded yet.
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
				if !asked[from] && r.loaded(from) == nil {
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
	f.token, f.err = r.o.Resolver.Fetch(ctx, key)
	if f.err == nil {
		f.Account, f.err = r.read(key, f.token)
	}
	if f.err == nil {
		f.err = f.Current(time.Now())
	}
	return f
}

var errOther = errors.New("the JWT belongs to another account")

// read decodes a JWT and checks that it belongs to the account with that key.
func (r *Registry) read(key, token string) (*operator.Account, error) {
	a, err := r.o.Trust.Account(token)
	if err == nil && a.Key != key {
		return nil, fmt.Errorf("%w: %s", errOther, a)
	}
	return a, err
}

// Signs reports whether the public key is one that a trusted operator signs with.
func (r *Registry) Signs(key string) bool { return r.o.Trust.Signs(key) }

// Check returns an error if a pushed account JWT must be refused. An expired JWT is accepted, and
// disables the account. But it is refused if the resolver has a newer one, so that pushing a stale
// copy cannot lock users out.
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

// Current returns the JWT of a loaded account, when it was applied, and whether all accounts that
// it imports from are loaded. token is empty if the account is not loaded.
func (r *Registry) Current(key string) (token string, since time.Time, complete bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if e := r.accounts[key]; e != nil {
		return e.token, e.placed, !e.missing
	}
	return "", time.Time{}, false
}

// Update applies the resolver's current JWT to an account that is in use, and checks the logins of
// its clients again. If the JWT is gone, the clients are disconnected, and the account's streams
// pause until it is back. If the JWT is invalid, Update returns an error and changes nothing.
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
		r.mu.Unlock() // nothing to do: a later call of Update will apply a newer JWT, or this JWT is already in force
		return nil
	case f.err == nil, f.Account != nil && e != nil:
		r.install(f.Account, f.token)
	case e != nil:
		r.remove(e)
	}
	r.mu.Unlock()
	r.broker.Reconsider(key)
	return nil
}

// remove unloads an account. The caller holds the lock.
func (r *Registry) remove(e *entry) {
	r.forget(e)
	delete(r.accounts, e.Key)
	r.current.Delete(e.Key)
	if r.engine != nil {
		r.wanted[e.Key] = len(r.engine.StreamsOf(e.Key)) > 0
		r.engine.SetAccount(e.Key, nil)
	}
	r.broker.RemoveAccount(e.Key)
	r.refresh(e.Key)
}

// install loads or replaces an account. The caller holds the lock.
func (r *Registry) install(a *operator.Account, token string) {
	now := time.Now()
	e := &entry{Account: a, token: token, placed: now, tried: now}
	if old := r.accounts[a.Key]; old != nil {
		r.forget(old)
	}
	r.accounts[a.Key] = e
	r.current.Store(a.Key, a)
	delete(r.wanted, a.Key)
	if r.engine != nil { // enable JetStream before the broker admits clients, which may publish at once
		r.engine.SetAccount(a.Key, a.JetStream)
	}
	if err := a.Current(now); err != nil {
		r.o.Log.Warn("the account's newest JWT admits no user", "account", a.String(), "reason", err)
	}
	for _, p := range r.applyToBroker(e) {
		r.o.Log.Warn("part of an account is left out", "account", a.String(), "problem", p)
	}
	r.refresh(a.Key)
}

// refresh recomputes the accounts that import from the account with that key. The caller holds the
// lock.
func (r *Registry) refresh(key string) {
	for _, importer := range slices.Collect(maps.Keys(r.importers[key])) {
		if e := r.accounts[importer]; e != nil && importer != key {
			r.applyToBroker(e)
		}
	}
}

// forget stops an entry's timer and removes it from importers. The caller holds the lock.
func (r *Registry) forget(e *entry) {
	if e.timer != nil {
		e.timer.Stop()
	}
	for _, key := range e.Exporters() {
		delete(r.importers[key], e.Key)
	}
	e.timer = nil
}

// applyToBroker computes the account's broker options for the current time and passes them to the
// broker. It returns the errors of the parts that were skipped. The caller holds the lock.
func (r *Registry) applyToBroker(e *entry) []error {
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
	if !e.applied || !slices.Equal(e.imports, v.Imports) { // update the broker only the first time or if the imports have changed: the other options depend only on the JWT
		var err error
		if left, err = r.broker.SetAccount(v.AccountOptions); err != nil {
			r.o.Log.Error("account not changed", "account", e.String(), "err", err)
		}
	}
	e.applied, e.imports = true, v.Imports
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

// expire runs when an account's JWT expires, or when the activation token of one of its imports
// expires or becomes valid.
func (r *Registry) expire(e *entry) {
	r.mu.Lock()
	if r.accounts[e.Key] != e {
		r.mu.Unlock()
		return
	}
	r.applyToBroker(e)
	r.mu.Unlock()
	if e.Current(time.Now()) != nil {
		_ = r.find(r.life, e.Key) // the resolver may have a renewed JWT
		r.broker.Reconsider(e.Key)
	}
}
