package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/internal/config"
	"petiole/internal/nats/access/resolver"
	"petiole/node/access/caller"
	"petiole/node/access/manager"
	"petiole/node/access/operator"
	"petiole/node/ops/monitor"
	"petiole/sync/link"
)

// operatorMode holds a node's state in operator mode.
type operatorMode struct {
	*manager.Registry
	trust    *operator.Trust
	claims   monitor.Claims
	resolver resolver.Resolver
	// cache holds accounts fetched from a hub or a peer. It is nil for other kinds of resolver.
	cache *resolver.Cache
	// preload stores the JWTs of resolver_preload in the resolver.
	preload func(map[string]string) error
}

// setUpOperator creates the resolver and the account registry if the configuration has an operator.
func (n *Node) setUpOperator(cfg *config.Config) error {
	o := cfg.Operator
	if o == nil {
		return nil
	}
	op := &operatorMode{trust: operator.NewTrust(o.Claims, o.TrustedKeys), preload: func(map[string]string) error { return nil }}
	var from resolver.Resolver
	r := o.Resolver
	// keep makes dir the place where account JWTs are stored. A JWT from resolver_preload replaces
	// a stored JWT only if the stored one is older. A newer stored JWT comes from a later push, and
	// must be kept.
	keep := func(dir *resolver.Dir) {
		op.claims.Save, op.claims.Dir = dir.Save, dir
		op.preload = func(jwts map[string]string) error {
			for _, jwt := range jwts {
				if _, err := dir.SaveNewer(jwt); err != nil {
					return fmt.Errorf("resolver_preload: %w", err)
				}
			}
			return nil
		}
	}
	switch r.Kind {
	case config.ResolverMemory:
		m := &memoryResolver{}
		from, op.claims.Save = m, m.save
		op.preload = func(jwts map[string]string) error {
			m.Store(resolver.NewMemory(jwts))
			return nil
		}
	case config.ResolverURL:
		u, err := resolver.NewURL(n.Machine().Network, r.URL, r.Timeout, resolverTLS(o.TLS, n.Log))
		if err != nil {
			return Exit(ExitConfig, fmt.Errorf("resolver: %w", err))
		}
		from = u
	case config.ResolverFull:
		how := resolver.Never
		switch {
		case r.HardDelete:
			how = resolver.NoteDeleted
		case r.AllowDelete:
			how = resolver.KeepDeleted
		}
		dir, err := resolver.OpenDir(r.Dir, resolver.DirOptions{Limit: r.Limit, Deletion: how, Log: n.Log})
		if err != nil {
			return resolverError(r.Dir, err)
		}
		from = dir
		keep(dir)
	case config.ResolverCache:
		cache, err := resolver.OpenCache(r.Dir, resolver.CacheOptions{
			Limit: r.Limit, TTL: r.TTL, Timeout: r.Timeout, Log: n.Log, Changed: func(key string) { n.refresh(key) },
			Serves: func(key string) bool { return op.Registry != nil && op.Serves(key) }, // Registry is nil while resolver_preload is being stored
		})
		if err != nil {
			return resolverError(r.Dir, err)
		}
		from, op.cache, op.claims.Cache = cache, cache, true
		keep(cache.Dir)
	}
	if err := op.preload(o.Preload); err != nil {
		return Exit(ExitCannotStore, err)
	}
	service := &caller.OperatorMode{Caller: &n.callouts, Account: func(ctx context.Context, key string) (*operator.Account, error) { return op.Account(ctx, key) }}
	op.Registry = manager.New(manager.Options{
		Trust: op.trust, Resolver: from, Sentinel: o.Sentinel, Pinned: o.Pinned, Callout: service.Admit, Log: n.Log,
	})
	op.resolver, op.claims.Operator = from, notifyingOperator{op.Registry, n}
	op.claims.Holds = op.holds(cfg)
	n.operator = op
	return nil
}

// AccountCache returns the resolver of type cache, or nil if the node has none.
func (n *Node) AccountCache() *resolver.Cache {
	if n.operator == nil {
		return nil
	}
	return n.operator.cache
}

// FindAccount loads an operator's account, even if no client has logged in to it. Failures are
// logged.
func (n *Node) FindAccount(key string) {
	if n.operator == nil {
		return
	}
	if _, err := n.operator.Account(context.Background(), key); err != nil {
		n.Log.Warn("account not found", "account", key, "err", err)
	}
}

// needAccounts loads the operator's accounts of the link, the exports and the remotes. These must work
// before a client of the account has logged in.
func (n *Node) needAccounts(c *config.Config) {
	if n.operator == nil {
		return
	}
	keys := []string{c.Link.Account}
	for _, x := range c.Exports {
		keys = append(keys, x.Account)
	}
	for _, r := range c.LeafNodes.Remotes {
		keys = append(keys, r.Account)
	}
	n.operator.Need(keys...)
}

// CheckAccount loads an operator's account. It returns an error if the account is missing, has expired
// or is not valid yet.
func (n *Node) CheckAccount(key string) error {
	if n.operator == nil || key == "" {
		return nil
	}
	a, err := n.operator.Account(context.Background(), key)
	if err != nil {
		return err
	}
	return a.Current(time.Now())
}

// AccountDeleted reports whether the resolver knows that the operator has deleted the account.
func (n *Node) AccountDeleted(key string) bool {
	return n.operator != nil && resolver.IsDeleted(n.operator.resolver, key)
}

// EdgeLimits returns an account's limits on the number of edges and the size of their messages.
func (n *Node) EdgeLimits(ctx context.Context, account string) link.Limits {
	if n.operator == nil || account == "" {
		return link.Limits{}
	}
	a, err := n.operator.Account(ctx, account)
	if err != nil { // the account was deleted after the edge was admitted
		return link.Limits{Edges: -1}
	}
	edges, payload := a.EdgeLimits()
	return link.Limits{Edges: edges, Payload: payload}
}

// refresh updates an account from its current JWT, and tells the edges.
func (n *Node) refresh(key string) {
	if err := n.operator.claims.Operator.Update(key); err != nil {
		n.Log.Error("account not changed", "account", key, "err", err)
	}
}

// preload applies the changes to resolver_preload during a reload.
func (n *Node) preload(cur, next *config.Config) error {
	if n.operator == nil {
		return nil
	}
	if err := n.operator.preload(next.Operator.Preload); err != nil {
		return err
	}
	for key, jwt := range next.Operator.Preload {
		if cur.Operator.Preload[key] != jwt {
			n.refresh(key)
		}
	}
	for key := range cur.Operator.Preload {
		if next.Operator.Preload[key] == "" {
			n.refresh(key)
		}
	}
	return nil
}

// memoryResolver is an in-memory resolver whose contents a reload can replace.
type memoryResolver struct {
	atomic.Pointer[resolver.Memory]
}

// Fetch implements [resolver.Resolver].
func (m *memoryResolver) Fetch(ctx context.Context, key string) (string, error) {
	return m.Load().Fetch(ctx, key)
}

func (m *memoryResolver) save(jwt string) (bool, error) { return m.Load().Save(jwt) }
