package multiraft

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage"
	"petiole/storage/replication"
)

// Limits of what a leader sends to one follower.
const (
	maxMessage       = 1 << 20
	maxInflight      = 256
	maxInflightBytes = 16 << 20
	repeatRate       = 64 << 10 // how many bytes of entries may be retransmitted per tick
	maxBackoff       = 50       // the longest delay between retransmissions, in ticks
)

// Group is this node's replica of one group. Its methods are safe for concurrent use.
type Group struct {
	h      *Host
	id     ID
	self   ReplicaID
	number storage.GroupID // the number that identifies this replica's records in the node's shared log
	log    *slog.Logger
	ctx    context.Context // is cancelled when the replica stops taking part in its group
	cancel context.CancelFunc
	view   atomic.Pointer[view]

	// mu guards all fields below. Callers of unexported methods must hold it, unless the method's
	// comment says otherwise.
	mu   sync.Mutex
	cond sync.Cond     // broadcast on progress of any kind, and at each tick
	raft *raft.RawNode // nil before Start and after halt
	lost string        // why the replica can no longer take part in Raft (see Status.Lost), or ""

	// Raft's state, as the library reported it in its last raft.Ready.
	role               raft.StateType
	lead               ReplicaID
	term, last, commit uint64
	acknowledged       bool // true while the group is handling a follower's acknowledgement of entries

	store store
	writer
	proposer
	reader
	applier
	membership
	election
	snapshots
	limiter
	catchUp catchUp
}

var _ replication.Log = (*Group)(nil)

func (h *Host) newGroup(id ID, self ReplicaID, number storage.GroupID, s store) *Group {
	g := &Group{
		h:      h,
		id:     id,
		self:   self,
		number: number,
		store:  s,
		log:    h.o.Log.With("group", uint64(id), "replica", self.String()),
	}
	g.cond.L = &g.mu
	g.ctx, g.cancel = context.WithCancel(h.ctx)
	g.term, g.last, g.commit = s.hard.term, s.last(), s.hard.commit
	g.appliable, g.durableCommit = s.base.index, s.hard.commit
	g.setConf(s.base.index, s.conf)
	g.view.Store(new(g.currentView()))
	return g
}

// Start lets the replica take part in its group. It does nothing if the replica is lost, removed or
// started already.
func (g *Group) Start(m replication.Machine) {
	applied, err := m.Applied()
	g.do(func() {
		if g.machine != nil || g.ctx.Err() != nil {
			return
		}
		g.attach(m, applied, err)
		g.raft, err = raft.NewRawNode(&raft.Config{
			ID:                        uint64(g.self),
			Storage:                   &g.store,
			Applied:                   g.store.base.index,
			Logger:                    raftLogger{g.log},
			HeartbeatTick:             1,
			ElectionTick:              electionTicks,
			ReadOnlyOption:            raft.ReadOnlySafe,
			AsyncStorageWrites:        true,
			PreVote:                   true,
			CheckQuorum:               true,
			StepDownOnRemoval:         true,
			DisableProposalForwarding: true,
			MaxSizePerMsg:             maxMessage,
			MaxInflightMsgs:           maxInflight,
			MaxInflightBytes:          maxInflightBytes,
			MaxCommittedSizePerReady:  8 << 20,
		})
		if err != nil {
			panic(err)
		}
		g.advance() // this also applies the membership changes that are already committed
		g.firstElection()
		if early := g.h.takeEarly(g.id); early != nil {
			g.receive(early)
		}
	})
}

// Standby turns standby mode on or off. A replica in standby votes and stores entries, but serves
// no clients. If it is elected leader, it counts as making no progress, so it eventually hands the
// leadership over.
func (g *Group) Standby(on bool) { g.do(func() { g.standby = on }) }

// Stop ends the replica's participation in its group until the host is reopened. Its log is kept.
func (g *Group) Stop() { g.stop() }

// do calls the function event under the mutex, and lets raft process the result. Then it sends the
// resulting messages and starts a sync of the log.
func (g *Group) do(event func()) {
	g.drive(event)
	g.h.flush()
}

// drive calls the function event under the mutex, and lets raft process the result. The resulting
// messages may stay queued, so the caller must call Host.flush after its last call of drive. A
// panic stops only this replica.
func (g *Group) drive(event func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer func() {
		if r := recover(); r != nil {
			g.log.Error("Raft failed; please report this", "panic", r, "stack", string(debug.Stack()))
			g.lose(fmt.Sprint("Raft failed: ", r))
		}
		g.acknowledged = false
		g.schedule()
		g.publish()
	}()
	event()
	g.advance()
}

// advance runs raft until it has nothing more to do.
func (g *Group) advance() {
	for g.raft != nil {
		if g.raft.HasReady() {
			g.handle(g.raft.Ready())
		} else if g.role != raft.StateLeader || !g.leaderStep() {
			return
		}
	}
}

// leaderStep gives raft the leader's most urgent work, and reports whether there was any.
func (g *Group) leaderStep() bool {
	return g.submit() || g.confirmReads() || g.converge() || g.transferLeader()
}

func (g *Group) handle(rd raft.Ready) {
	led, term := g.role == raft.StateLeader, g.term
	if rd.SoftState != nil {
		g.role, g.lead = rd.RaftState, ReplicaID(rd.Lead)
	}
	if rd.HardState != nil {
		g.term, g.commit = rd.GetTerm(), rd.GetCommit()
	}
	if n := len(rd.Entries); n > 0 {
		g.last = rd.Entries[n-1].GetIndex()
	} else if rd.Snapshot != nil {
		g.last = rd.Snapshot.GetMetadata().GetIndex()
	}
	if g.lead != 0 || g.term != term {
		g.campaignUntil = 0
	}
	switch leads := g.role == raft.StateLeader; {
	case leads && !led:
		g.confPending = g.last
		g.marks = [2]uint64{g.commit, g.commit}
		g.passAfter = 0
		g.elected = g.h.now.Load()
		g.readProgress()
	case led && !leads:
		g.successor, g.want = 0, nil
		g.checkGoal()
		g.resign()
	}
	for _, s := range rd.ReadStates {
		g.confirmed(s)
	}
	for _, m := range rd.Messages {
		g.route(m)
	}
}

func (g *Group) route(m *pb.Message) {
	switch m.GetType() {
	case pb.MsgStorageAppend:
		g.persist(m)
		return
	case pb.MsgStorageApply:
		// Report the entries to raft as applied at once. The state machine reads them from the
		// store later, at its own pace.
		for _, e := range m.Entries {
			g.appliable = e.GetIndex()
			if e.GetType() != pb.EntryNormal {
				g.applyConfChange(e)
			}
		}
		g.respond(m.Responses)
		return
	case pb.MsgApp:
		if g.redundant(m) {
			return
		}
	case pb.MsgSnap:
		// The message carries only the snapshot's index and term, because the follower downloads
		// the snapshot's data separately. Raft repeats this message after each heartbeat.
		m.Index, m.LogTerm = m.Snapshot.Metadata.Index, m.Snapshot.Metadata.Term
		g.raft.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
	case pb.MsgHeartbeat:
		m.Index, m.RejectHint = &g.everywhere, &g.commit
	case pb.MsgHeartbeatResp:
		m.Index = &g.durableCommit
	}
	g.send(m)
}

// redundant reports whether an append message (MsgApp) need not be sent to a follower.
func (g *Group) redundant(m *pb.Message) bool {
	// Skip an append message without entries: it only carries the commit index, which the next
	// entry or heartbeat carries too. That halves the number of messages when there is a single
	// publisher. The meta group is an exception: its followers serve reads, so they get the commit
	// index at once.
	if len(m.Entries) == 0 && g.acknowledged {
		return !g.id.IsMeta() && g.appliable >= g.confPending
	}
	to := g.member(ReplicaID(m.GetTo()))
	return to != nil && to.tooSoon(m, g.h.now.Load())
}

// tooSoon rate-limits the retransmissions of an unacknowledged append. Raft sends one after each
// heartbeat and each round of reads, which would flood a slow link.
func (m *member) tooSoon(msg *pb.Message, now int64) bool {
	switch this := (sent{msg.GetTerm(), msg.GetIndex(), len(msg.Entries) == 0}); {
	case this != m.sent:
		m.sent, m.backoff = this, 1
	case now-m.sentAt < m.backoff:
		return true
	default:
		var size int64
		for _, e := range msg.Entries {
			size += weight(e)
		}
		m.backoff = min(2*m.backoff, 1+size/repeatRate, maxBackoff)
	}
	m.sentAt = now
	return false
}

func (g *Group) respond(responses []*pb.Message) {
	for _, m := range responses {
		if ReplicaID(m.GetTo()) != g.self {
			g.send(m)
		} else {
			_ = g.raft.Step(m) // the error is ignored: Step fails only for a response from a replica that is no longer a member
		}
	}
}

func (g *Group) send(m *pb.Message) {
	// Never send to another replica on this node. It can only be the one that this replica has
	// replaced, which is gone.
	if to := ReplicaID(m.GetTo()); to != 0 && to.Node() != g.self.Node() {
		g.h.peers.post(g.id, g.flagsOf(m), m)
	}
}

// flagsOf returns the flags for a message. They describe this replica, and in some cases the
// receiver.
func (g *Group) flagsOf(m *pb.Message) uint64 {
	flags := bit(g.unable(), flagDamaged) | bit(g.lost != "", flagLost) | bit(g.diverged(), flagDiverged) |
		bit(g.stall.ticks() >= stallTicks, flagStalled) | bit(g.full(), flagFull) | bit(g.room.Tight, flagTight)
	switch m.GetType() {
	case pb.MsgApp:
		flags |= bit(!g.noRoom, flagAmple)
	case pb.MsgHeartbeat:
		to := g.member(ReplicaID(m.GetTo()))
		flags |= bit(to != nil && to.diverged(), flagExcluded)
	}
	return flags
}

// loseDurably marks the replica as lost, and records that in the log so that it stays lost after a
// restart. It is for a replica that may have forgotten a vote or an acknowledgement.
func (g *Group) loseDurably(cause string) {
	g.store.flags |= replicaLost
	g.saveRestartPoint()
	g.lose(cause)
}

// lose marks the replica as lost, which keeps it out of its group until it is replaced or the node
// restarts.
func (g *Group) lose(cause string) {
	if g.diverged() {
		g.log.Error("a replica has another history than its group, and stops; it keeps its files, and `hub status` says what to do", "cause", cause)
	} else {
		g.log.Error("a replica is lost; its group replaces it, or needs `hub recover` if no majority is left", "cause", cause)
	}
	g.lost = cause
	g.halt()
}

// halt ends the replica's participation in its group. A worker then notifies the state machine.
func (g *Group) halt() {
	g.cancel()
	g.raft, g.role = nil, raft.StateFollower
	g.lead, g.successor = 0, 0
	g.unwritten, g.unsynced = nil, nil
	g.catchUp.reached = false
	g.resign()
	g.abandon(replication.Unknown)
}

// stop takes the mutex, halts the replica, and waits until no call to its state machine is running.
func (g *Group) stop() {
	g.drive(g.halt)
	_ = g.await(context.Background(), func() bool { return !g.working && g.tasks == 0 })
}

// await takes the mutex and waits until done reports true.
func (g *Group) await(ctx context.Context, done func() bool) error {
	defer context.AfterFunc(ctx, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.cond.Broadcast()
	})()
	g.mu.Lock()
	defer g.mu.Unlock()
	for !done() {
		if err := ctx.Err(); err != nil {
			return err
		}
		g.cond.Wait()
	}
	return nil
}
