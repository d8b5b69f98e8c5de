package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
)

// gracePeriod is how long a transient condition, such as an election, may last before it counts as
// a problem.
const gracePeriod = 3 * time.Second

// metaReplica is this node's replica of the meta group.
type metaReplica struct {
	*multiraft.Group
	id     multiraft.ID
	joined bool // the replica has joined the group since the process started
	// current means that the meta state has caught up with a leader since the process started.
	// Until then it may be older than a state that the node has already acted on.
	current atomic.Bool
}

// membership founds or joins the cluster, and maintains the node's replica of the meta group.
type membership struct {
	n       *Node
	disk    files
	replica atomic.Pointer[metaReplica]
	problem atomic.Pointer[error] // why the node is not ready
	claimMu sync.Mutex            // serializes the calls of the method announce
	// restored is true if the node's previous replica of the meta group is missing or cannot be
	// trusted (after a restore from a backup, for example), and the node has not caught up with the
	// meta leader yet.
	restored atomic.Bool
	// stateUsable means that the node has caught up since it started, or has given up waiting for a
	// meta leader. Until then it serves no stream, because its saved state may list a deleted
	// stream.
	stateUsable atomic.Bool
	advice      atomic.Pointer[string] // the remedy for a missing meta leader; nil if unknown
	// stateAtCatchUp is the meta state at the time when the node last caught up. A stream that it does not
	// list on this node was placed here later.
	stateAtCatchUp atomic.Pointer[meta.State]
	// removalSeen means that the node has learned, since it started, that the cluster has removed it.
	// It then serves no streams.
	removalSeen atomic.Bool

	busy     chan struct{} // a channel used as a lock; it guards the fields below, and is held while the meta replica is replaced
	id       identity
	admitted uint64    // the log index at which the meta leader admitted the replica; 0 if that has not happened since the process started
	heard    time.Time // when the replica last had a leader, or was admitted
	waiting  time.Time // when the node began to wait for a meta leader
	since    time.Time // when the current problem began; reset to zero once the problem is logged
}

func openMembership(n *Node, disk files, id identity) (*membership, error) {
	m := &membership{n: n, disk: disk, id: id, busy: make(chan struct{}, 1), waiting: time.Now()}
	m.problem.Store(new(error))
	known := n.host.Replicas()
	slices.SortFunc(known, func(a, b multiraft.Known) int { return cmp.Compare(b.Group, a.Group) })
	for _, k := range known {
		if meta.Family(k.Group) != multiraft.Meta {
			continue
		}
		if m.replica.Load() == nil && id.Cluster != "" && k.Replica.Node() == id.Number {
			m.replica.Store(&metaReplica{Group: n.host.Group(k.Group), id: k.Group})
		} else if err := n.host.Remove(k.Group); err != nil { // remove a replica that is left over from a crash, or from an earlier identity of this node
			return nil, err
		}
	}
	m.restored.Store(m.replica.Load() == nil || m.status().Lost)
	m.publishInfo()
	return m, nil
}

func (m *membership) start() {
	if s := m.replica.Load(); s != nil {
		s.Start(m.n.machine)
	}
	if m.n.State().Node(m.id.Name) != nil {
		m.n.markReady()
	}
	m.n.onEveryChange(func() {
		m.busy <- struct{}{}
		err := m.advance()
		m.setProblem(err)
		<-m.busy
		if permanentError(err) != nil { // wait before asking for admission again, because each refused request adds a command to the meta group's log
			retry.Sleep(m.n.ctx, gracePeriod)
		}
	})
}

// publishInfo copies this node's identity and its meta group's ID into the nodeInfo that other
// nodes see, and marks the node as not ready there.
func (m *membership) publishInfo() {
	m.n.dir.edit(func(c *nodeInfo) {
		c.Identity, c.Cluster, c.Number, c.Ready = m.id.ID, m.id.Cluster, m.id.Number, false
		if s := m.replica.Load(); s != nil {
			c.Group = s.id
		}
	})
}

// status returns the meta replica's status, or the zero value.
func (m *membership) status() multiraft.Status {
	if s := m.replica.Load(); s != nil {
		return s.Status()
	}
	return multiraft.Status{}
}

// announce records in the directory whether this node leads the meta group.
func (m *membership) announce() {
	m.claimMu.Lock()
	defer m.claimMu.Unlock()
	var l leaderClaim
	if s := m.replica.Load(); s != nil {
		if st := s.Status(); st.Serving {
			l = leaderClaim{s.id, st.Term}
		}
	}
	m.n.dir.claim(multiraft.Meta, l)
	m.n.changes.raise()
}

// entry returns the meta state and this node's entry in it. The entry is nil unless the state is
// current enough to act on.
func (m *membership) entry() (*meta.State, *meta.Node) {
	replica := m.replica.Load()
	if replica == nil || !replica.current.Load() {
		return m.n.State(), nil
	}
	s := m.n.State()
	if me := s.Node(m.n.o.Name); me != nil && me.Replica == replica.Self() {
		return s, me
	}
	return s, nil
}

// removed reports whether the cluster has removed this node's identity.
func (n *Node) removed() bool { return n.member.removalSeen.Load() || n.removedSince(0) }

// removedSince reports whether the cluster has removed this node, according to the local meta state
// or to another trusted node. It ignores what nodes say whose meta group is older than id.
func (n *Node) removedSince(id multiraft.ID) bool {
	own := n.dir.own()
	return slices.Contains(n.State().Removed, own.Identity) && own.Group >= n.dir.newest() ||
		slices.ContainsFunc(n.dir.contacts(), func(c contact) bool { return c.refuses && c.trusted() && c.Group >= id })
}

// markOutdated makes a running node treat its meta state as outdated until it has caught up again, as it
// does after a start from a backup.
func (m *membership) markOutdated() {
	m.restored.Store(true)
	if s := m.replica.Load(); s != nil {
		s.current.Store(false)
	}
	m.n.local.markAll()
}

// awaitLeader makes the node serve from its saved meta state once it has had no meta leader for
// gracePeriod. A full disk counts like a missing leader: the node may be unable to store new
// entries, and its streams must serve clients so that they can be purged.
func (m *membership) awaitLeader(found bool) {
	if found && !m.n.host.Health().Full || m.n.graceEnd.Load() == nil { // graceEnd is nil until the mesh has started; no leader can be found before that, so the wait does not count
		m.waiting = time.Now()
	} else if time.Since(m.waiting) >= gracePeriod && !m.stateUsable.Swap(true) {
		m.n.local.markAll()
	}
}

// stopIfRemoved stops all streams from serving if the cluster has removed this node. It ignores such a
// report from a node that has missed a recovery of the meta group.
func (m *membership) stopIfRemoved() {
	if n := m.n; n.removedSince(n.dir.own().Group) && !m.removalSeen.Swap(true) {
		n.local.markAll()
	}
}

// errLeaderless is the problem of a node that knows no meta leader.
var errLeaderless = errors.New("the cluster has no meta leader")

// errNoMetaLeader returns the error that says that the cluster has no meta leader. The error
// includes the remedy, if that is known.
func (m *membership) errNoMetaLeader() error {
	return fmt.Errorf("%w; %s", errLeaderless, *cmp.Or(m.advice.Load(), new("`hub status` says what to do")))
}

var (
	errDiverged   = errors.New("its copy of the metadata " + divergenceAdvice)
	errRemoved    = errors.New("this node was removed from the cluster; stop it, or " + rejoinAdvice)
	errCatchingUp = errors.New("this node is catching up with the meta leader")
)

// advance takes the next step towards being a ready member. The error explains why the node is not
// ready yet.
func (m *membership) advance() error {
	n, s, st := m.n, m.replica.Load(), m.status()
	usable := s != nil && !st.Lost && s.id >= n.dir.newest()
	removed := n.removed()
	if s != nil && (!usable || removed) {
		s.current.Store(false)
		m.publishInfo()
	}
	if st.Leader != 0 || n.MetaLeader() == "" {
		m.heard = time.Now()
	}
	m.awaitLeader(n.MetaLeader() != "" && !removed)
	switch {
	case removed:
		m.stopIfRemoved()
		return errRemoved
	case n.MetaLeader() == "" && m.id.Cluster == "":
		return m.found()
	case n.MetaLeader() == "":
		return m.errNoMetaLeader()
	case st.Diverged && s.id >= n.dir.newest():
		return errDiverged
	case !usable:
		return cmp.Or(m.admit(n.dir.newest(), multiraft.NewReplicaID(m.id.Number)), errCatchingUp)
	case m.admitted == 0 || time.Since(m.heard) > gracePeriod: // ask for admission again, because the meta group may have dropped this replica
		return cmp.Or(m.admit(s.id, s.Self()), errCatchingUp)
	case st.Damaged || n.State().Index < m.admitted:
		return errCatchingUp
	}
	if me := n.State().Node(m.id.Name); me == nil || me.Replica != s.Self() || !me.Equal(m.profile()) {
		return m.admit(s.id, s.Self())
	}
	m.restored.Store(false)
	m.stateUsable.Store(true)
	if !s.current.Swap(true) {
		m.stateAtCatchUp.Store(n.State())
		n.local.markAll()
		n.changes.raise()
	}
	votes := !st.Changing && slices.Contains(voters(st), s.Self())
	if own := n.dir.own(); !own.Ready && (own.Adopting || s.joined && !votes) {
		return errCatchingUp
	}
	n.dir.edit(func(c *nodeInfo) { c.Ready = true })
	if n.noneArriving() {
		n.markReady()
	}
	return nil
}

// setProblem records why the node is not ready, and logs that reason if it persists.
func (m *membership) setProblem(err error) {
	text := fmt.Sprint(err)
	if fmt.Sprint(*m.problem.Swap(&err)) != text {
		m.since = time.Now()
	}
	if err != nil && m.n.ctx.Err() == nil && !m.since.IsZero() && time.Since(m.since) >= gracePeriod {
		m.since = time.Time{}
		m.n.log.Warn("JetStream waits for the cluster", "reason", text)
	}
}

func (m *membership) profile() *meta.Profile {
	quota := m.n.o.Engine.Tenants().Quota
	memory, _ := quota.Bounds(true)
	store, _ := quota.Bounds(false)
	return &meta.Profile{
		Name: m.id.Name, Identity: m.id.ID, Version: m.n.o.protocol.version, Tags: m.n.o.Tags,
		MaxMemory: max(memory, 0), MaxStore: max(store, 0), MaxHAAssets: quota.MaxHAAssets,
	}
}

// found creates a new cluster with this node as its only voter. The identity file is saved last, so
// a crash before that leaves no half-created cluster behind.
func (m *membership) found() error {
	n := m.n
	n.announceFounders()
	if why := foundingObstacle(m.id.Name, n.dir.contacts()); why != "" {
		return errors.New("the cluster is not founded: " + why)
	}
	if n.inFoundingGrace() {
		return errors.New("the cluster is not founded: its only founder waits a moment for members of an earlier one")
	}
	if self := multiraft.NewReplicaID(m.id.Number); n.host.Group(multiraft.Meta) == nil {
		if err := n.host.Create(multiraft.Meta, self, []multiraft.ReplicaID{self}, 1); err != nil {
			return err
		}
	}
	if err := m.saveIdentity(newIdentifier(), m.id.Number); err != nil {
		return err
	}
	n.log.Info("this node has founded the cluster", "cluster", n.o.Cluster, "founders", n.dir.own().Founders, "number", m.id.Number)
	m.startReplica(multiraft.Meta, false)
	return errCatchingUp
}

// admit asks the meta leader to list this node with a meta replica. If the admitted replica is new,
// the node joins the group with it.
func (m *membership) admit(id multiraft.ID, replica multiraft.ReplicaID) error {
	n := m.n
	ctx, cancel := ensureDeadline(n.ctx)
	defer cancel()
	resp, err := n.callMeta(ctx, id, &meta.Command{Admit: &meta.Admit{Profile: *m.profile(), Group: id, Replica: replica}})
	if err != nil {
		return err
	}
	if resp.Result.Err != nil {
		return resp.Result.Err
	}
	if s := m.replica.Load(); s == nil || s.Self() != resp.Result.Replica {
		if err := m.join(resp.Cluster, id, resp.Result.Replica); err != nil {
			return err
		}
	}
	m.admitted, m.heard = resp.Index, time.Now()
	n.changes.raise()
	return nil
}

func (m *membership) join(cluster string, id multiraft.ID, replica multiraft.ReplicaID) error {
	if err := m.saveIdentity(cluster, replica.Node()); err != nil {
		return err
	}
	if old := m.replica.Load(); old != nil && old.id != id {
		if err := m.n.host.Remove(old.id); err != nil {
			return err
		}
	}
	if err := m.n.host.Join(id, replica); err != nil {
		return err
	}
	m.n.log.Info("this node joins the cluster", "cluster", m.n.o.Cluster, "number", replica.Node())
	m.startReplica(id, true)
	return nil
}

func (m *membership) saveIdentity(cluster string, number multiraft.NodeID) error {
	id := m.id
	id.Cluster, id.Number = cluster, number
	if id == m.id {
		return nil
	}
	if err := id.save(m.disk); err != nil {
		return err
	}
	m.id = id
	return nil
}

// startReplica starts the node's new replica of a meta group.
func (m *membership) startReplica(id multiraft.ID, joined bool) {
	s := &metaReplica{Group: m.n.host.Group(id), id: id, joined: joined}
	m.admitted = 0
	m.replica.Store(s)
	m.publishInfo()
	m.n.reviewPeers()
	s.Start(m.n.machine)
	m.announce()
}

// recover replaces the meta group with a new one in which this node is the only voter.
func (m *membership) recover(ctx context.Context) error {
	select {
	case m.busy <- struct{}{}:
		defer func() { <-m.busy }()
	case <-ctx.Done():
		return ctx.Err()
	}
	n := m.n
	id, self := meta.NextMetaGroup(n.dir.newest(), m.id.Number), multiraft.NewReplicaID(m.id.Number)
	var err error
	if old := m.replica.Load(); old != nil {
		err = n.host.Recover(old.id, id, self)
	} else {
		err = n.host.Create(id, self, []multiraft.ReplicaID{self}, n.State().Index)
	}
	if err == nil {
		m.startReplica(id, false)
	}
	return err
}

func voters(st multiraft.Status) (ids []multiraft.ReplicaID) {
	for _, m := range st.Members {
		if m.Voter {
			ids = append(ids, m.Replica)
		}
	}
	return ids
}

// hasVoters reports whether a group has exactly the wanted voters, and no membership change is in
// progress.
func hasVoters(st multiraft.Status, want []multiraft.ReplicaID) bool {
	return !st.Changing && slices.Equal(voters(st), slices.Sorted(slices.Values(want)))
}
