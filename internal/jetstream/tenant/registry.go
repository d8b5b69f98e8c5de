package tenant

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// Registry holds the accounts of an engine.
type Registry struct {
	Quota  *Quota
	global *broker.Account

	mu        sync.Mutex                            // guards the fields below
	accounts  map[string]*Account                   // the accounts used so far
	limits    map[string]Limits                     // the limits of the accounts that have JetStream
	subscribe func(*Account) []*broker.Subscription // subscribes an account to the JetStream subjects; nil until Serve is called
	subs      []*broker.Subscription
}

// NewRegistry returns a registry in which only the global account has JetStream.
func NewRegistry(global *broker.Account, log *slog.Logger) *Registry {
	r := &Registry{Quota: &Quota{log: log}, global: global, accounts: map[string]*Account{}}
	r.SetAll(nil)
	r.Add(global)
	return r
}

// Get returns the account of that name, and adds it on first use.
func (r *Registry) Get(name string) *Account {
	r.mu.Lock()
	a := r.accounts[name]
	r.mu.Unlock()
	if a != nil {
		return a
	}
	return r.Add(r.global.Named(name))
}

// Add registers a broker account unless it is known.
func (r *Registry) Add(b *broker.Account) *Account {
	r.mu.Lock()
	defer r.mu.Unlock()
	a := r.accounts[b.Name()]
	if a != nil {
		return a
	}
	a = &Account{Account: b, quota: r.Quota, replies: b.NewPublisher()}
	r.accounts[b.Name()] = a
	if l, ok := r.limits[b.Name()]; ok {
		a.limits.Store(&l)
	}
	if r.subscribe != nil {
		r.subs = append(r.subs, r.subscribe(a)...)
	}
	return a
}

// Serve calls subscribe for every present and future account.
func (r *Registry) Serve(subscribe func(*Account) []*broker.Subscription) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subscribe = subscribe
	for _, a := range r.accounts {
		r.subs = append(r.subs, subscribe(a)...)
	}
}

// Close ends the subscriptions that the callback of Serve has made. Accounts that are added later
// get no subscriptions.
func (r *Registry) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.subs {
		s.Close()
	}
	r.subs, r.subscribe = nil, nil
}

// SetAll sets which accounts have JetStream. The global account always has it.
func (r *Registry) SetAll(limits map[string]Limits) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.limits = map[string]Limits{broker.GlobalAccount: {}}
	maps.Copy(r.limits, limits)
	for name, a := range r.accounts {
		if l, ok := r.limits[name]; ok {
			a.limits.Store(&l)
		} else {
			a.limits.Store(nil)
		}
	}
}

// Set sets one account's limits. Nil disables its JetStream.
func (r *Registry) Set(name string, limits *Limits) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.limits, name)
	if limits != nil {
		r.limits[name] = *limits
	}
	if a := r.accounts[name]; a != nil {
		a.limits.Store(limits)
	}
}

// Enabled reports whether an account has JetStream.
func (r *Registry) Enabled(account string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.limits[account]
	return ok
}

// Names returns the sorted names of the accounts that have JetStream.
func (r *Registry) Names() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.limits))
}

// Total returns the usage of all accounts. The caller adds the counts of streams and consumers.
func (r *Registry) Total() *api.AccountInfo {
	info := &api.AccountInfo{API: api.APIStats{Level: api.ServerLevel}}
	info.Memory, info.Store = uint64(max(r.Quota.memUsed.Load(), 0)), uint64(max(r.Quota.storeUsed.Load(), 0))
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range r.accounts {
		info.API.Total += a.Requests.Load()
		info.API.Errors += a.Errors.Load()
		info.API.Inflight += uint64(max(a.Inflight.Load(), 0))
	}
	return info
}
