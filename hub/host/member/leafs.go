package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/lifecycle"
	"petiole/sync/leafnode"
)

const (
	leafClaimService = "leafs.claim"
	leafStateService = "leafs.state"
	leafAcksService  = "leafs.acks"
	// leafTimeout limits a call to the other nodes. A leaf node waits 2 s for the answer to its login.
	leafTimeout = time.Second
	// leafPoll is how often a node that accepts leaf nodes asks the others for their state. It also
	// asks when a node comes or goes.
	leafPoll = 2 * time.Second
	// excludedFor is how long a refused server counts as excluded. It dials again within 30 s.
	excludedFor = 90 * time.Second
	// maxExcluded bounds the refused servers that a node remembers.
	maxExcluded = 1024
	// maxUnacknowledged bounds the consumers that a node names in one response.
	maxUnacknowledged = 8192
)

// Leafs makes the nodes of a cluster act as one hub for nats-server's leaf nodes. They announce each
// other's addresses, and one node takes all connections of a remote ([leafnode.Info.Key]). Only that
// node can keep a message of the remote's cluster from returning to it through another of its servers.
//
// A node asks all others before it accepts a connection. This needs no majority, so both sides of a
// partition may accept the same remote. When they meet again, the node with the lower name keeps it.
type Leafs struct {
	mesh *routes.Mesh

	changed lifecycle.Signal
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex
	server *leafnode.Server // nil before Serve
	own    func() []string
	others []string
	split  []string // see Split
	claims map[*leafClaim]struct{}
	// excluded holds the servers whose last claim in the cluster was refused here.
	excluded map[claimRequest]exclusion
}

type exclusion struct {
	node string // the node that serves the server's cluster
	at   time.Time
}

// leafClaim is a connection that serves a remote, or that asks the other nodes whether it may.
type leafClaim struct {
	leafnode.Info
	key      string
	granted  bool
	yielded  bool // another node has won a simultaneous claim
	released chan struct{}
}

type claimRequest struct {
	Key     string `json:"key"`
	Name    string `json:"name"` // the leaf node's server name
	Account string `json:"account"`
}

type claimResponse struct {
	Taken bool `json:"taken,omitempty"`
	Count int  `json:"count,omitempty"` // the account's other leaf nodes at this node
}

type leafState struct {
	URLs   []string    `json:"urls,omitempty"`
	Keys   []string    `json:"keys,omitempty"` // the granted claims; sent only when the caller asks for them
	Groups []leafGroup `json:"groups,omitempty"`
}

// newLeafs serves the other nodes. e is nil without JetStream.
func newLeafs(m *routes.Mesh, e *jetstream.Engine) *Leafs {
	l := &Leafs{mesh: m, changed: lifecycle.NewSignal(), claims: map[*leafClaim]struct{}{}, excluded: map[claimRequest]exclusion{}}
	l.ctx, l.stop = context.WithCancel(context.Background())
	m.Serve(leafClaimService, func(ctx context.Context, from string, doc []byte) ([]byte, error) {
		var req claimRequest
		if err := json.Unmarshal(doc, &req); err != nil {
			return nil, err
		}
		return json.Marshal(l.answer(ctx, from, req))
	})
	m.Serve(leafStateService, func(_ context.Context, _ string, doc []byte) ([]byte, error) {
		return json.Marshal(l.state(string(doc) == "true"))
	})
	m.Serve(leafAcksService, func(_ context.Context, _ string, doc []byte) ([]byte, error) {
		var account string
		var list []string
		if json.Unmarshal(doc, &account) == nil && e != nil {
			list = e.Unacknowledged(account)
		}
		return json.Marshal(list[:min(len(list), maxUnacknowledged)])
	})
	m.Watch(func(routes.Peer, bool) { l.changed.Wake() })
	return l
}

// Serve begins to follow the other nodes for s. urls returns this node's addresses.
func (l *Leafs) Serve(s *leafnode.Server, urls func() []string) {
	l.mu.Lock()
	l.server, l.own = s, urls
	l.mu.Unlock()
	l.running.Go(l.follow)
}

func (l *Leafs) close() {
	l.stop()
	l.running.Wait()
}

// URLs returns the addresses at which the other nodes accept leaf nodes.
func (l *Leafs) URLs() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.others
}

// Claim implements [leafnode.Options.Claim]. limit bounds the account's leaf nodes at all nodes; 0 is
// no limit. Simultaneous logins at two nodes may both be refused, and then try again.
func (l *Leafs) Claim(ctx context.Context, c leafnode.Info, limit int) (release func(), err error) {
	claim := &leafClaim{Info: c, key: c.Key(), released: make(chan struct{})}
	req := claimRequest{claim.key, c.Name, c.Account}
	l.mu.Lock()
	count := l.count(req)
	l.claims[claim] = struct{}{}
	l.mu.Unlock()
	release = sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.claims, claim)
		close(claim.released)
	})

	answers, err := askPeers[claimResponse](ctx, l.mesh, leafClaimService, req)
	var owner string
	for node, a := range answers {
		count += a.Count
		if a.Taken {
			owner = node
			err = fmt.Errorf("all servers of a cluster must join the same node, which is %s; list its address in the remote", node)
		}
	}
	l.mu.Lock()
	delete(l.excluded, req)
	l.forgetExcluded()
	if owner != "" && len(l.excluded) < maxExcluded {
		l.excluded[req] = exclusion{owner, time.Now()}
	}
	switch {
	case err != nil:
	case claim.yielded:
		err = errors.New("another node is accepting a connection of the same cluster")
	case limit > 0 && count >= limit:
		err = leafnode.ErrAccountFull
	default:
		claim.granted = true
	}
	l.mu.Unlock()
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// Unacknowledged returns "STREAM.CONSUMER" for the account's consumers that wait for acknowledgements
// at the other nodes, as far as those answer.
func (l *Leafs) Unacknowledged(ctx context.Context, account string) []string {
	answers, _ := askPeers[[]string](ctx, l.mesh, leafAcksService, account)
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(answers))...))))
}

// Excluded returns the servers that this node has refused because another serves their cluster, and
// that have dialed no other node since.
func (l *Leafs) Excluded() (list []leafnode.Excluded) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetExcluded()
	for req, x := range l.excluded {
		list = append(list, leafnode.Excluded{Name: req.Name, Account: req.Account, Node: x.node})
	}
	slices.SortFunc(list, func(a, b leafnode.Excluded) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Account, b.Account))
	})
	return list
}

// forgetExcluded drops the servers that have stopped dialing. The caller holds l.mu.
func (l *Leafs) forgetExcluded() {
	maps.DeleteFunc(l.excluded, func(_ claimRequest, x exclusion) bool { return time.Since(x.at) > excludedFor })
}

// count returns the number of claims in req's account, without those that req replaces. The caller
// holds l.mu.
func (l *Leafs) count(req claimRequest) (n int) {
	for c := range l.claims {
		if c.Account == req.Account && (c.key != req.Key || c.Name != req.Name) {
			n++
		}
	}
	return n
}

// answer decides on another node's claim.
func (l *Leafs) answer(ctx context.Context, from string, req claimRequest) claimResponse {
	l.mu.Lock()
	resp, server := claimResponse{Count: l.count(req)}, l.server
	delete(l.excluded, req) // the server tries that node now
	var replaced, pending []*leafClaim
	for c := range l.claims {
		switch {
		case c.key != req.Key:
		case c.granted && c.Name == req.Name && server != nil:
			replaced = append(replaced, c) // the leaf node has dialed again, so it has given up this connection
		case !c.granted && from < l.mesh.Name():
			pending = append(pending, c)
		default:
			resp.Taken = true
		}
	}
	for _, c := range pending {
		c.yielded = c.yielded || !resp.Taken
	}
	l.mu.Unlock()
	for _, c := range replaced {
		server.Kick(c.ID)
		select {
		case <-c.released:
		case <-ctx.Done():
			resp.Taken = true
		}
	}
	return resp
}

// granted returns the IDs of the connections of each key.
func (l *Leafs) granted() map[string][]uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := map[string][]uint64{}
	for c := range l.claims {
		if c.granted {
			ids[c.key] = append(ids[c.key], c.ID)
		}
	}
	return ids
}

func (l *Leafs) state(keys bool) (st leafState) {
	st.Groups = l.groups()
	if keys {
		st.Keys = slices.Collect(maps.Keys(l.granted()))
	}
	l.mu.Lock()
	own := l.own
	l.mu.Unlock()
	if own != nil {
		st.URLs = own()
	}
	return st
}

// follow keeps the other nodes' addresses current. After a node has come up, it also ends the
// connections whose remote a node with a lower name serves.
func (l *Leafs) follow() {
	tick := time.NewTicker(leafPoll)
	defer tick.Stop()
	// Keys are compared in two rounds, because the other node may see this one come up later.
	for rounds := 2; ; {
		var before map[string][]uint64
		if rounds > 0 {
			before = l.granted()
		}
		states, err := askPeers[leafState](l.ctx, l.mesh, leafStateService, rounds > 0)
		if err == nil {
			rounds = max(rounds-1, 0)
		}
		l.apply(states, before)
		select {
		case <-l.changed:
			rounds = 2
		case <-tick.C:
		case <-l.ctx.Done():
			return
		}
	}
}

// apply acts on the other nodes' states. granted holds this node's claims from before it asked.
func (l *Leafs) apply(states map[string]leafState, granted map[string][]uint64) {
	var urls []string
	for node, st := range states {
		urls = append(urls, st.URLs...)
		for _, key := range st.Keys {
			for _, id := range granted[key] {
				if node < l.mesh.Name() {
					l.server.Kick(id)
				}
			}
		}
	}
	slices.Sort(urls)
	split := splitClusters(l.groups(), states)
	l.mu.Lock()
	same := slices.Equal(urls, l.others)
	l.others, l.split = urls, split
	l.mu.Unlock()
	if !same {
		l.server.AnnounceURLs()
	}
}

// askPeers calls a service on all other nodes, and returns their responses by name. It fails if a node
// is up but does not answer. A node that lacks the service fails it too, because that version would
// treat the members of a queue group behind a leaf node as a group of their own.
func askPeers[R any](ctx context.Context, m *routes.Mesh, service string, req any) (responses map[string]R, failed error) {
	ctx, cancel := context.WithTimeout(ctx, leafTimeout)
	defer cancel()
	doc, _ := json.Marshal(req) // cannot fail: only plain fields
	responses = map[string]R{}
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, p := range m.Peers() {
		wg.Go(func() {
			var resp R
			answer, err := m.Call(ctx, p.Name, service, doc)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && json.Unmarshal(answer, &resp) == nil {
				responses[p.Name] = resp
			} else {
				failed = fmt.Errorf("node %s of the hub does not answer, or needs an upgrade before leaf nodes can join", p.Name)
			}
		})
	}
	wg.Wait()
	return responses, failed
}
