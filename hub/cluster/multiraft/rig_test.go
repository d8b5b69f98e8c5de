package multiraft

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
	"petiole/internal/testkit/simfs"
	"petiole/storage/replication"
	"petiole/storage/vfs"
)

var verbose = flag.Bool("hostlog", false, "print what the hosts log")

const (
	latency  = time.Millisecond // the network delay of a frame
	syncTime = 5 * time.Millisecond
	stream   = ID(1 << 40)
	maxJam   = 8 // the most frames that are queued for a node while its flag jammed is set
)

// cluster is a set of hosts on simulated disks and connections. It checks Raft's invariants as they
// run.
type cluster struct {
	t      testing.TB
	real   bool // for benchmarks: real files, no delays, no checks
	nodes  []*node
	done   chan struct{}
	wg     sync.WaitGroup
	value  atomic.Uint64
	forked atomic.Bool // a disk was rolled back, so replicas may differ

	stateSize atomic.Int64 // the size that the machines report; entries are archived only for large states

	mu      sync.Mutex
	states  map[[2]uint64]state  // the state that the replicas had, by group and log index
	votes   map[[2]uint64]uint64 // the candidate that each replica has voted for, by voter and term
	members map[ID][]ReplicaID
	made    []*register
}

type node struct {
	c        *cluster
	id       NodeID
	disk     *simfs.FS
	host     atomic.Pointer[Host]
	machines sync.Map // maps each group's ID to its *register
	wires    [][2]chan packet
	cut      []atomic.Bool // indexed by node; if set, this node's frames to that node are dropped
	syncTime atomic.Int64
	paused   atomic.Bool // while set, the node's frames and disk syncs are held back
	starved  atomic.Bool // while set, a pause holds back its ticks too
	frames   atomic.Int64
	jammed   atomic.Bool  // while set, frames with entries for this node are queued instead of delivered, and dropped beyond maxJam
	offered  atomic.Int64 // the bytes of entries that were sent to this node
}

type packet struct {
	due   time.Time
	frame []byte
}

// simulate runs a test with n nodes in a synctest bubble.
func simulate(t *testing.T, n int, seed uint64, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, n, seed, false)
		defer c.close()
		test(t, c)
	})
}

func newCluster(t testing.TB, size int, seed uint64, real bool) *cluster {
	c := &cluster{
		t: t, real: real, done: make(chan struct{}),
		states: map[[2]uint64]state{}, votes: map[[2]uint64]uint64{}, members: map[ID][]ReplicaID{},
	}
	for i := range size {
		n := &node{c: c, id: NodeID(i), disk: simfs.New(seed<<4 + uint64(i)), wires: make([][2]chan packet, size), cut: make([]atomic.Bool, size)}
		n.syncTime.Store(int64(syncTime))
		c.nodes = append(c.nodes, n)
	}
	for _, from := range c.nodes {
		for _, to := range c.nodes {
			for lane := range Lane(2) {
				from.wires[to.id][lane] = make(chan packet, 1024)
				c.wg.Go(func() { c.carry(from, to, lane) })
			}
		}
	}
	for _, n := range c.nodes {
		n.boot()
	}
	return c
}

func (c *cluster) close() {
	c.heal()
	for _, n := range c.nodes {
		n.close()
	}
	close(c.done)
	c.wg.Wait()
	for _, r := range c.made {
		if n := r.tags.Load(); n != 0 || r.serving() != 0 {
			c.t.Errorf("after Close a machine misses %d tags and serves term %d", n, r.serving())
		}
	}
}

func (c *cluster) carry(from, to *node, lane Lane) {
	for {
		select {
		case <-c.done:
			return
		case p := <-from.wires[to.id][lane]:
			if !c.real {
				time.Sleep(time.Until(p.due))
			}
			from.resumed()
			to.resumed()
			for lane == Entries && to.jammed.Load() {
				time.Sleep(50 * time.Millisecond)
			}
			if h := to.host.Load(); h != nil {
				h.Receive(from.id, lane, p.frame)
				if lane == Entries && len(from.wires[to.id][lane]) == 0 {
					h.Idle()
				}
			}
		}
	}
}

func (n *node) resumed() {
	for n.paused.Load() {
		time.Sleep(50 * time.Millisecond)
	}
}

// holdTick stands in for [Options.Full], which each tick calls.
func (n *node) holdTick() (full bool) {
	if n.starved.Load() {
		n.resumed()
	}
	return false
}

func (n *node) Send(to NodeID, lane Lane, frame []byte) {
	if n.host.Load() == nil {
		return
	}
	if n.frames.Add(1); lane == Control && !n.c.real {
		n.c.countVotes(frame)
	}
	if n.cut[to].Load() {
		return
	}
	if other := n.c.nodes[to]; lane == Entries {
		if other.offered.Add(int64(len(frame))); other.jammed.Load() && len(n.wires[to][lane]) >= maxJam {
			return
		}
	}
	select {
	case n.wires[to][lane] <- packet{time.Now().Add(latency), bytes.Clone(frame)}:
	default:
	}
}

func (n *node) Dial(_ context.Context, to NodeID) (net.Conn, error) {
	h := n.c.nodes[to].host.Load()
	if h == nil || n.cut[to].Load() || n.c.nodes[to].cut[n.id].Load() {
		return nil, errors.New("unreachable")
	}
	near, far := net.Pipe()
	n.c.wg.Go(func() { h.ServeSnapshot(n.id, far) })
	return near, nil
}

// countVotes checks that no replica votes for two candidates in a term.
func (c *cluster) countVotes(frame []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for d := varint.NewReader(frame[frameHeader:]); d.Len() > 0; {
		m := readMessage(&d)
		if d.Failed() {
			c.t.Errorf("a host sent the malformed message %v", &m.raft)
		}
		if key := [2]uint64{m.from, m.term}; m.kind == pb.MsgVoteResp && !m.reject {
			if first := c.votes[key]; first != 0 && first != m.to {
				c.t.Errorf("%v voted twice in term %d", ReplicaID(m.from), m.term)
			}
			c.votes[key] = m.to
		}
	}
}

// witness checks that all state machines of a group have the same state at the same log index.
func (c *cluster) witness(id ID, index uint64, s state) {
	if c.real || c.forked.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	key := [2]uint64{uint64(id), index}
	if first, ok := c.states[key]; ok && first != s && !c.t.Failed() {
		c.t.Errorf("replicas of group %d differ at index %d: %+v and %+v", id, index, first, s)
	}
	c.states[key] = s
}

// logSink receives the host's log, and fails the test if raft has panicked. Otherwise the panic
// would go unnoticed, because the host survives it.
type logSink struct{ t testing.TB }

func (s logSink) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("please report")) {
		s.t.Errorf("%s", line)
	} else if *verbose {
		s.t.Logf("%s", line)
	}
	return len(line), nil
}

// boot opens the host and starts its replicas from what their machines have saved.
func (n *node) boot() {
	n.disk.SetHook(func(op simfs.Op, _ string) error {
		if op == simfs.OpSync && n.host.Load() != nil {
			time.Sleep(time.Duration(n.syncTime.Load()))
			n.resumed()
		}
		return nil
	})
	level := slog.LevelError
	if *verbose {
		level = slog.LevelDebug
	}
	log := slog.New(slog.NewTextHandler(logSink{n.c.t}, &slog.HandlerOptions{Level: level})).With("node", n.id)
	o := Options{FS: n.disk, Dir: "/cluster", Transport: n, Budget: 128 << 10, Log: log, Full: n.holdTick}
	if n.c.real {
		o.FS, o.Dir, o.Budget = vfs.OS, n.c.t.TempDir(), 0
	}
	h, err := Open(o)
	n.c.must(err)
	n.host.Store(h)
	for _, k := range h.Replicas() {
		n.start(k.Group)
	}
}

func (n *node) start(id ID) *register {
	r := &register{c: n.c, group: id, g: n.host.Load().Group(id)}
	if old := n.machine(id); old != nil {
		old.with(func() { r.live, r.saved, r.broken = old.saved, old.saved, old.broken })
	}
	n.machines.Store(id, r)
	n.c.mu.Lock()
	n.c.made = append(n.c.made, r)
	n.c.mu.Unlock()
	r.g.Start(r)
	return r
}

func (n *node) machine(id ID) *register {
	v, _ := n.machines.Load(id)
	r, _ := v.(*register)
	return r
}

func (n *node) close() {
	if h := n.host.Swap(nil); h != nil {
		n.c.must(h.Close())
	}
}

// powerOff cuts the node's power. It returns the dead host, which the caller must close.
func (n *node) powerOff() *Host {
	h := n.host.Swap(nil)
	for _, v := range n.machines.Range {
		r := v.(*register)
		r.with(func() { r.off = true })
	}
	n.disk = n.disk.PowerCut()
	n.paused.Store(false)
	return h
}

// crash cuts the power of some nodes at the same moment.
func crash(nodes ...*node) {
	var dead []*Host
	for _, n := range nodes {
		if h := n.powerOff(); h != nil {
			dead = append(dead, h)
		}
	}
	for _, h := range dead {
		h.Close()
	}
}

func (c *cluster) bootAll() {
	for _, n := range c.nodes {
		if n.host.Load() == nil {
			n.boot()
		}
	}
}

func (c *cluster) isolate(n *node) {
	for _, other := range c.nodes {
		n.cut[other.id].Store(true)
		other.cut[n.id].Store(true)
	}
}

func (c *cluster) heal() {
	for _, n := range c.nodes {
		for i := range n.cut {
			n.cut[i].Store(false)
		}
		n.paused.Store(false)
		n.jammed.Store(false)
		n.syncTime.Store(int64(syncTime))
		n.disk.SetCapacity(0)
	}
}

func (c *cluster) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

// create founds a group. The first node campaigns.
func (c *cluster) create(id ID, nodes ...*node) {
	var voters []ReplicaID
	for _, n := range nodes {
		voters = append(voters, NewReplicaID(n.id))
	}
	c.mu.Lock()
	c.members[id] = voters
	c.mu.Unlock()
	for i, n := range nodes {
		c.must(n.host.Load().Create(id, voters[i], voters, 1))
		n.start(id)
	}
}

// replace creates a replica on one node (to) in place of the replica on another node (from). Either
// node may be nil, to only add or only remove a replica.
func (c *cluster) replace(id ID, from, to *node) {
	want := slices.DeleteFunc(slices.Clone(c.members[id]), func(r ReplicaID) bool { return from != nil && r.Node() == from.id })
	if to != nil {
		want = append(want, NewReplicaID(to.id))
		c.must(to.host.Load().Join(id, want[len(want)-1]))
		to.start(id)
	}
	c.members[id] = want
	for _, n := range c.nodes {
		if r := n.machine(id); r != nil {
			r.g.SetMembers(want)
		}
	}
}

// until waits for a condition, and returns how long that took.
func (c *cluster) until(what string, done func() bool) time.Duration {
	c.t.Helper()
	start := time.Now()
	for !done() {
		if time.Since(start) > time.Minute {
			for _, n := range c.nodes {
				for id, r := range n.machines.Range {
					c.t.Logf("node %d, group %d: %+v", n.id, id, r.(*register).g.Status())
				}
			}
			c.t.Fatalf("waited in vain for %s", what)
		}
		time.Sleep(time.Millisecond + time.Since(start)/20)
	}
	return time.Since(start)
}

// serving returns the machine that serves the highest term, or nil.
func (c *cluster) serving(id ID) (best *register) {
	for _, n := range c.nodes {
		if r := n.machine(id); r != nil && r.serving() != 0 && (best == nil || r.serving() > best.serving()) {
			best = r
		}
	}
	return best
}

func (c *cluster) leader(id ID) (r *register) {
	c.t.Helper()
	c.until("a leader", func() bool { r = c.serving(id); return r != nil })
	return r
}

// write makes n writes of 1 KiB, and waits for each one to be applied.
func (c *cluster) write(id ID, n int) {
	c.t.Helper()
	for range n {
		tag, err := c.leader(id).propose(replication.Normal, c.value.Add(1), 1024)
		c.must(err)
		if o := <-tag; !o.applied {
			c.t.Fatalf("a write came back as %+v", o)
		}
	}
}

// settled reports whether all wanted members of a group are voters, are healthy and have caught up.
func (c *cluster) settled(id ID) bool {
	r := c.serving(id)
	if r == nil {
		return false
	}
	r.g.SetMembers(c.members[id])
	s := r.g.Status()
	return s.Serving && !s.Changing && !slices.ContainsFunc(s.Members, func(m Member) bool {
		_, err := c.nodes[m.Replica.Node()].machine(id).Applied()
		return !m.Current || err != nil
	})
}

// agree waits until all members have the leader's state, and returns it.
func (c *cluster) agree(id ID) (s state) {
	c.t.Helper()
	c.until("equal replicas", func() bool {
		if !c.settled(id) {
			return false
		}
		s = c.leader(id).state()
		return !slices.ContainsFunc(c.members[id], func(r ReplicaID) bool { return c.nodes[r.Node()].machine(id).state() != s })
	})
	return s
}

func (c *cluster) expect(id ID, writes uint64) {
	c.t.Helper()
	if s := c.agree(id); s.Writes != writes {
		c.t.Fatalf("group %d has %d writes, want %d", id, s.Writes, writes)
	}
}
