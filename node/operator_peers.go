package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/config"
	"petiole/internal/nats/access/resolver"
)

// An account JWT that is pushed to a cluster reaches only the nodes that are connected at that
// time. The other nodes fetch it later from their peers, by calling the services named here.

const (
	servicePull   = "accounts.pull"   // called by a resolver of type full, to copy all JWTs that it has missed
	serviceLookup = "accounts.lookup" // called by a resolver of type cache, to look up single accounts

	defaultPullInterval = time.Minute
	pullTimeout         = 30 * time.Second
	// peerScan is the interval at which a node looks for newly connected peers, and retries failed
	// attempts to copy their account JWTs.
	peerScan = time.Second
)

// Peer calls a service of another node or cluster.
type Peer func(ctx context.Context, service string, req []byte) ([]byte, error)

// ServeAccounts registers the services that the resolvers of other nodes call.
func (n *Node) ServeAccounts(serve func(string, func(ctx context.Context, from string, req []byte) ([]byte, error))) {
	var dir *resolver.Dir // stays nil if this node does not store the JWTs of all accounts
	if n.operator != nil {
		dir, _ = n.operator.resolver.(*resolver.Dir)
	}
	if dir == nil {
		serve(servicePull, func(context.Context, string, []byte) ([]byte, error) { return []byte("{}"), nil })
		return
	}
	serve(servicePull, func(ctx context.Context, _ string, req []byte) ([]byte, error) { return dir.AnswerPull(ctx, req) })
	serve(serviceLookup, func(ctx context.Context, _ string, req []byte) ([]byte, error) {
		return resolver.Answer(ctx, dir, req, n.Log), nil
	})
}

// FollowAccounts keeps the account JWTs in the resolver's directory up to date until ctx ends.
// peers returns the connected peers by name, and connected signals a new connection.
func (n *Node) FollowAccounts(ctx context.Context, peers func() map[string]Peer, connected <-chan struct{}) {
	op := n.operator
	if op == nil || op.claims.Dir == nil {
		return
	}
	catchUp := n.pullAccounts
	if op.cache != nil {
		done := make(chan struct{})
		defer func() { <-done }()
		go func() {
			defer close(done)
			op.cache.Follow(ctx, lookUpAt(peers), func() <-chan struct{} { return nil })
		}()
		catchUp = func(ctx context.Context, _ Peer) error { return op.cache.Refresh(ctx) }
	}
	interval := cmp.Or(n.Config().Operator.Resolver.Interval, defaultPullInterval)
	for due := map[string]time.Time{}; ctx.Err() == nil; {
		next := map[string]time.Time{}
		for name, peer := range peers() {
			if time.Now().Before(due[name]) {
				next[name] = due[name]
			} else if err := catchUp(ctx, peer); err != nil {
				n.Log.Debug("accounts not compared", "peer", name, "err", err)
			} else {
				next[name] = time.Now().Add(interval)
			}
		}
		due = next
		select {
		case <-connected:
			clear(due)
		case <-time.After(peerScan):
		case <-ctx.Done():
		}
	}
}

func (n *Node) pullAccounts(ctx context.Context, peer Peer) error {
	claims := n.operator.claims
	ask := func(ctx context.Context, question []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, pullTimeout)
		defer cancel()
		return peer(ctx, servicePull, question)
	}
	check := func(token string) error { // ignores expiry, because an expired JWT must still replace an older one
		c, err := jwt.DecodeAccountClaims(token)
		if err != nil {
			return err
		}
		return n.operator.trust.Check(c)
	}
	return claims.Dir.Pull(ctx, ask, check, func(key string) {
		if err := claims.Operator.Update(key); err != nil {
			n.Log.Error("account not changed", "account", key, "err", err)
			return
		}
		n.Log.Info("account updated from another node", "account", key)
	})
}

// lookUpAt returns a lookup function that tries each peer in turn, until one with a full resolver
// answers.
func lookUpAt(peers func() map[string]Peer) resolver.Hub {
	return func(ctx context.Context, question []byte) ([]byte, error) {
		for _, peer := range peers() {
			if answer, err := peer(ctx, serviceLookup, question); err == nil {
				return answer, nil
			}
		}
		return nil, errors.New("no node with `resolver { type: full }` answers")
	}
}

// holds returns the function for [monitor.Claims.Holds], which reports whether this node stores a
// JWT of an account. It returns nil for a single server, which, like nats-server, ignores pushed
// JWTs of accounts that it has not loaded. A cluster node must accept such a push. Otherwise it
// would keep its old JWT, and admit users that the new one revokes.
func (op *operatorMode) holds(cfg *config.Config) func(string) bool {
	if cfg.ClusterName() == "" || op.claims.Save == nil {
		return nil
	}
	local := op.resolver
	if op.cache != nil {
		local = op.cache.Dir
	}
	return func(key string) bool {
		_, err := local.Fetch(context.Background(), key)
		return err == nil
	}
}
