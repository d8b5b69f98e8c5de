package cluster

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/tenant"
)

// journalSize is how many recent changes of leadership a node remembers. A polling node that has
// missed more gets the complete list of the groups that this node leads.
const journalSize = 4096

// leaderClaim is a node's announcement that it leads a stream or the meta group. An unreplicated
// (local) stream has no Raft group, so its Group is the ID that [meta.FamilyOf] derives from its
// UID. The zero value means that the node does not lead.
type leaderClaim struct {
	Group multiraft.ID
	Term  uint64
}

func (l leaderClaim) compare(o leaderClaim) int {
	return cmp.Or(cmp.Compare(l.Group, o.Group), cmp.Compare(l.Term, o.Term))
}

// accountUsage is an account's storage usage on one node.
type accountUsage = tenant.Usage

// peerState holds everything that a node has reported since it connected.
type peerState struct {
	contact
	leads  map[multiraft.ID]leaderClaim // the streams and the meta group that the node leads; the key is [meta.Family] of the Raft group's ID
	usage  map[string]accountUsage      // the node's storage usage, by account; the map is replaced, never modified
	cancel context.CancelFunc
}

// directory tracks the connected nodes and the groups that each node leads. It is not persisted,
// and works without a meta leader.
type directory struct {
	onChange func()
	routes   atomic.Pointer[nodeNames]

	mu     sync.RWMutex
	self   *peerState
	peers  []*peerState // the connected nodes and this node itself, sorted by name
	closed bool
	// seq counts the changes that this node reports to other nodes. journal has one item for each
	// recent change: the [meta.Family] of the group whose leadership changed, or 0 for any other
	// change.
	seq     uint64
	journal []multiraft.ID
	fresh   chan struct{} // closed and replaced when seq increases
	// leaderCtx is cancelled when metaLeader changes.
	metaLeader      string
	leaderCtx       context.Context
	cancelLeaderCtx context.CancelFunc
}

// nodeNames maps between the numbers and the names of the nodes that exchange Raft messages with this
// node.
type nodeNames struct {
	names   map[multiraft.NodeID]string
	numbers map[string]multiraft.NodeID
}

func newDirectory(name string, version int, onChange func()) *directory {
	self := &peerState{name: name, Version: version, Oldest: oldestVersion, leads: map[multiraft.ID]leaderClaim{}}
	d := &directory{onChange: onChange, self: self, peers: []*peerState{self}, seq: 1, fresh: make(chan struct{})}
	d.leaderCtx, d.cancelLeaderCtx = context.WithCancel(context.Background())
	d.routes.Store(new(nodeNames))
	return d
}

// close closes the directory, and reports whether the directory was still open.
func (d *directory) close() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	open := !d.closed
	d.closed = true
	d.cancelLeaderCtx()
	return open
}

// add adds a node to the directory and calls start. It does neither if the directory is closed.
func (d *directory) add(l *peerState, start func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.peers = append(d.peers, l)
		slices.SortFunc(d.peers, func(a, b *peerState) int { return strings.Compare(a.name, b.name) })
		start()
	}
}

func (d *directory) remove(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.peers, func(l *peerState) bool { return l != d.self && l.name == name }); i >= 0 {
		d.peers[i].cancel()
		d.peers = slices.Delete(d.peers, i, i+1)
	}
}

// reviewPeers decides again for each connected node whether to trust it (see [checkPeer]), and
// determines the meta leader. It returns the nodes that are refused for a new reason, and the
// numbers of the nodes that no longer get Raft messages.
func (d *directory) reviewPeers(state func() *meta.State, voting []multiraft.NodeID) (refused []contact, down []multiraft.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := &nodeNames{map[multiraft.NodeID]string{}, map[string]multiraft.NodeID{}}
	for _, l := range d.peers {
		if l == d.self {
			continue
		}
		number, refusalReason := checkPeer(d.self.nodeInfo, &l.contact, state(), voting)
		if refusalReason != l.refusalReason {
			l.refusalReason = refusalReason
			if refusalReason != "" {
				refused = append(refused, l.contact)
			}
			d.recordChangeLocked(0)
		}
		if number != 0 {
			r.names[number], r.numbers[l.name] = l.name, number
		}
	}
	for number := range d.routes.Swap(r).names {
		if r.names[number] == "" {
			down = append(down, number)
		}
	}
	name, l := d.leaderLocked(multiraft.Meta)
	if l.Group < d.newestLocked() {
		name = ""
	}
	if name != d.metaLeader && !d.closed {
		d.cancelLeaderCtx()
		d.metaLeader = name
		for _, l := range d.peers { // give each node a new grace period to become ready, because it may have been waiting for a meta leader
			l.changed = time.Now()
		}
		d.leaderCtx, d.cancelLeaderCtx = context.WithCancel(context.Background())
	}
	return refused, down
}

// contacts returns this node and the connected nodes, sorted by name.
func (d *directory) contacts() []contact {
	d.mu.RLock()
	defer d.mu.RUnlock()
	list := make([]contact, len(d.peers))
	for i, l := range d.peers {
		list[i] = l.contact
	}
	return list
}

// contact returns a connected node, or the zero value.
func (d *directory) contact(name string) *contact {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for _, l := range d.peers {
		if l.name == name {
			return new(l.contact)
		}
	}
	return new(contact)
}

func (d *directory) own() nodeInfo {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.self.nodeInfo
}

// newest returns the ID of the most recently recovered meta group: the highest meta group ID that
// any trusted node reports.
func (d *directory) newest() multiraft.ID {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.newestLocked()
}

func (d *directory) newestLocked() (id multiraft.ID) {
	for _, l := range d.peers {
		if l.trusted() {
			id = max(id, l.Group)
		}
	}
	return id
}

// meta returns the meta leader or "", and a context that is cancelled when the leader changes.
func (d *directory) meta() (string, context.Context) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.metaLeader, d.leaderCtx
}

// leader returns the node that leads a stream or the meta group, or "". family is [meta.Family] of
// the group's ID, which stays the same across recoveries. If several nodes claim to lead, the
// newest group wins, and then the highest term.
func (d *directory) leader(family multiraft.ID) (string, leaderClaim) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.leaderLocked(family)
}

func (d *directory) leaderLocked(family multiraft.ID) (name string, best leaderClaim) {
	for _, l := range d.peers {
		if claim := l.leads[family]; claim.compare(best) > 0 && l.trusted() {
			name, best = l.name, claim
		}
	}
	return name, best
}

// edit changes this node's nodeInfo.
func (d *directory) edit(change func(*nodeInfo)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.self.nodeInfo
	change(&c)
	if d.self.setInfo(c) {
		d.recordChangeLocked(0)
		d.onChange()
	}
}

func (l *peerState) setInfo(c nodeInfo) (changed bool) {
	changed = !reflect.DeepEqual(l.nodeInfo, c)
	if changed {
		l.nodeInfo, l.changed = c, time.Now()
	}
	return changed
}

// claim records whether this node leads the stream or meta group that family identifies, and
// reports whether that changed.
func (d *directory) claim(family multiraft.ID, l leaderClaim) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.self.leads[family] == l {
		return false
	}
	d.self.setLead(family, l)
	d.recordChangeLocked(family)
	d.onChange()
	return true
}

func (l *peerState) setLead(family multiraft.ID, claim leaderClaim) {
	if claim == (leaderClaim{}) {
		delete(l.leads, family)
	} else {
		l.leads[family] = claim
	}
}

// exchangeUsage records this node's usage, and returns the total usage of the other nodes.
func (d *directory) exchangeUsage(own map[string]accountUsage) map[string]accountUsage {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !maps.Equal(d.self.usage, own) {
		d.self.usage = own
		d.recordChangeLocked(0)
	}
	sum := map[string]accountUsage{}
	for _, l := range d.peers {
		if l == d.self || !l.trusted() {
			continue
		}
		for account, u := range l.usage {
			sum[account] = sum[account].Plus(u)
		}
	}
	return sum
}

func (d *directory) recordChangeLocked(family multiraft.ID) {
	d.seq++
	d.journal = append(d.journal[max(len(d.journal)-journalSize, 0):], family)
	close(d.fresh)
	d.fresh = make(chan struct{})
}

// since returns this node's changes that have a sequence number above seq. If there are none, it
// returns a channel that is closed at the next change.
func (d *directory) since(seq uint64) (*pollResponse, <-chan struct{}) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if seq == d.seq {
		return nil, d.fresh
	}
	out := &pollResponse{Seq: d.seq, Card: d.self.nodeInfo, Usage: d.self.usage, Leads: map[multiraft.ID]leaderClaim{}}
	if missed := d.seq - seq; missed > uint64(len(d.journal)) {
		out.Whole, out.Leads = true, maps.Clone(d.self.leads)
	} else {
		for _, family := range d.journal[len(d.journal)-int(missed):] {
			out.Leads[family] = d.self.leads[family]
		}
		delete(out.Leads, 0)
	}
	return out, nil
}

// applyPoll records the changes that another node has sent.
func (d *directory) applyPoll(l *peerState, in *pollResponse) {
	d.mu.Lock()
	defer d.mu.Unlock()
	refuses := in.Refused != "" && in.Refused == d.self.Identity
	if l.setInfo(in.Card) || in.Whole || len(in.Leads) > 0 || l.refuses != refuses {
		d.onChange()
	}
	l.refuses, l.usage = refuses, in.Usage
	if in.Whole {
		clear(l.leads)
	}
	for family, claim := range in.Leads {
		l.setLead(family, claim)
	}
}
