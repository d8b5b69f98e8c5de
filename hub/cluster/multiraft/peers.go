package multiraft

import (
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
)

// frameTarget is the size at which a frame is sent without waiting for a flush.
const frameTarget = 256 << 10

// peers tracks the other nodes, and batches the messages of all groups into frames for them.
type peers struct {
	transport Transport
	own       atomic.Uint32 // the flags that describe this node's state, sent in each frame's header
	mu        sync.Mutex    // held while the field list is replaced
	list      atomic.Pointer[[]*peer]
}

type peer struct {
	node      NodeID
	condition atomic.Uint32
	silence   atomic.Int64 // the number of ticks since the last frame from this node arrived
	unmoved   atomic.Int64 // the number of ticks since a transfer with this node last moved a chunk
	garbled   atomic.Bool  // a malformed frame from this node has already been logged
	lanes     [2]outbox
}

type outbox struct {
	mu     sync.Mutex
	frame  []byte
	filled atomic.Bool
}

func (p *peer) missed() bool { return p.silence.Load() > missTicks }

// transferSilence counts chunks as signs of life too. After a pause, a transfer can resume long before the route.
func (p *peer) transferSilence() int64 { return min(p.silence.Load(), p.unmoved.Load()) }

func (ps *peers) all() []*peer {
	if list := ps.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (ps *peers) find(node NodeID) *peer {
	for _, p := range ps.all() {
		if p.node == node {
			return p
		}
	}
	return nil
}

func (ps *peers) get(node NodeID) *peer {
	if p := ps.find(node); p != nil {
		return p
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.find(node)
	if p == nil {
		p = &peer{node: node}
		ps.list.Store(new(append(slices.Clone(ps.all()), p)))
	}
	return p
}

func (ps *peers) setCondition(flag uint32, on bool) {
	if on {
		ps.own.Or(flag)
	} else {
		ps.own.And(^flag)
	}
}

// post adds a Raft message to the next frame that is sent to the receiver's node.
func (ps *peers) post(id ID, flags uint64, m *pb.Message) {
	p, lane := ps.get(ReplicaID(m.GetTo()).Node()), Control
	if m.GetType() == pb.MsgApp {
		lane = Entries
	}
	o := &p.lanes[lane]
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.frame) == 0 {
		o.frame = append(o.frame, wireVersion, 0)
		o.filled.Store(true)
	}
	o.frame = appendMessage(o.frame, id, flags, m)
	if len(o.frame) >= frameTarget {
		ps.send(p, lane)
	}
}

func (ps *peers) flush() {
	for _, p := range ps.all() {
		for lane := range p.lanes {
			if o := &p.lanes[lane]; o.filled.Load() {
				o.mu.Lock()
				ps.send(p, Lane(lane))
				o.mu.Unlock()
			}
		}
	}
}

// beat makes the next flush send a frame to every node, as a heartbeat.
func (ps *peers) beat() {
	for _, p := range ps.all() {
		o := &p.lanes[Control]
		o.mu.Lock()
		if len(o.frame) == 0 {
			o.frame = append(o.frame, wireVersion, 0)
			o.filled.Store(true)
		}
		o.mu.Unlock()
	}
}

// send sends the messages that are queued for one node on one connection. The queue's mutex keeps
// the frames in order.
func (ps *peers) send(p *peer, lane Lane) {
	o := &p.lanes[lane]
	if len(o.frame) == 0 {
		return
	}
	o.frame[1] = byte(ps.own.Load())
	ps.transport.Send(p.node, lane, o.frame)
	o.frame = o.frame[:0]
	if cap(o.frame) > 2*maxMessage {
		o.frame = nil
	}
	o.filled.Store(false)
}
