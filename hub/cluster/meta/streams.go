package meta

import (
	"cmp"
	"encoding/hex"
	"reflect"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

// GrownReplicas is the number of replicas to which a stream grows.
const GrownReplicas = 3

func grows(cfg *api.StreamConfig) bool {
	return cfg.Replicas == 1 && (cfg.Metadata[api.MetaIngest] == "true" || cfg.Metadata[api.MetaGrow] == "true")
}

// PlannedReplicas returns how many replicas a stream gets if there are enough nodes.
func PlannedReplicas(cfg *api.StreamConfig) int {
	if grows(cfg) {
		return GrownReplicas
	}
	return cfg.Replicas
}

// Configs returns a function that looks up the configuration of an account's stream.
func (s *State) Configs(account string) requests.Lookup {
	return func(name string) *api.StreamConfig {
		if other := s.Stream(account, name); other != nil {
			return &other.Config
		}
		return nil
	}
}

func (t *step) create(c *Create) Result {
	if err := requests.CheckOrigins(&c.Config, t.Configs(c.Account)); err != nil {
		return Result{Err: err}
	}
	if old := t.Stream(c.Account, c.Config.Name); old != nil {
		if old.Grows && (grows(&c.Config) || old.Sized && c.Config.Replicas == 1) { // programs create their streams at each start
			c.Config.Replicas = old.Config.Replicas
		}
		if !requests.SameConfig(&old.Config, &c.Config) {
			return Result{Err: api.ErrStreamNameExist}
		}
		return Result{}
	}
	if t.Move(c.Key()).In(Arriving, Left) {
		return Result{Err: api.ErrStreamNameExist}
	}
	if t.overlaps(c.Account, &c.Config) {
		return Result{Err: api.ErrStreamSubjectOverlap}
	}
	s := &Stream{Spec: c.Spec, ConfigRev: t.Rev, MembersRev: t.Rev, Grows: grows(&c.Config), Blank: true}
	p := placement{State: t.State, View: t.view, config: &s.Config, near: c.Near}
	if s.Grows {
		s.Config.Replicas = max(len(p.fill(nil, GrownReplicas)), 1)
	}
	if err := t.checkLimits(s.Account, &s.Config, nil, c.Limits); err != nil {
		return Result{Err: err}
	}
	nodes, err := p.complete(nil)
	if err != nil {
		return Result{Err: err}
	}
	for _, name := range p.leaderFirst(nodes) {
		s.Replicas = append(s.Replicas, t.newReplica(name))
	}
	if len(nodes) > 1 {
		s.Group, s.Founders, s.Settled = FamilyOf(s.UID)+1, s.Voters(), true
	}
	t.postdate(s)
	t.store(s)
	return Result{Created: true}
}

// postdate makes a new stream's creation time later than that of any deleted stream with the same
// name that a node may still have, whatever the nodes' clocks say. That matters because, if two
// streams have the same name, messages go to the one that was created in a later second.
func (t *step) postdate(s *Stream) {
	for stone := range t.tombstones.Values("") {
		if stone.StreamID == s.Key() && stone.Created.Unix() >= s.Created.Unix() {
			s.Created = time.Unix(stone.Created.Unix()+1, 0).UTC()
		}
	}
}

func (t *step) adopt(c *Adopt) Result {
	old := t.Stream(c.Account, c.Config.Name)
	switch {
	case t.Node(c.Node) == nil, t.hasTombstone(c.Node, &c.Spec), t.Elsewhere(c.Key(), c.UID):
		return Result{Stale: true}
	case old != nil && old.UID == c.UID && old.On(c.Node) != nil:
		return Result{}
	case t.Move(c.Key()).In(Preparing, Arriving, Left):
		return Result{Err: api.ErrStreamNameExist}
	case old != nil && (old.Group != 0 || old.On(c.Node) == nil):
		// An existing entry may be replaced only if it is an unreplicated stream on the same node.
		// Any other entry describes a different stream with the same name.
		return Result{Err: api.ErrStreamNameExist}
	case t.overlaps(c.Account, &c.Config):
		return Result{Err: api.ErrStreamSubjectOverlap}
	}
	c.Config.Replicas = max(c.Config.Replicas, 1)
	t.store(&Stream{
		Spec: c.Spec, ConfigRev: t.Rev, Grows: grows(&c.Config),
		Replicas: []Replica{t.newReplica(c.Node)}, MembersRev: t.Rev, Settled: true,
	})
	return Result{Created: true}
}

func (t *step) update(c *Update) *api.Error {
	old, cfg := t.Stream(c.Account, c.Config.Name), &c.Config
	if old == nil {
		return api.ErrStreamNotFound
	}
	if err := cmp.Or(t.Move(old.Key()).Refusal(), requests.CheckOrigins(cfg, t.Configs(c.Account)), requests.CheckUpdate(&old.Config, cfg)); err != nil {
		return err
	}
	cfg.FirstSeq, cfg.Replicas = old.Config.FirstSeq, cmp.Or(cfg.Replicas, old.Config.Replicas)
	if t.overlaps(c.Account, cfg) {
		return api.ErrStreamSubjectOverlap
	}
	if err := t.checkLimits(c.Account, cfg, old, c.Limits); err != nil {
		return err
	}
	nodes, err := t.nodesFor(old, cfg, c.Leader)
	if err != nil {
		return err
	}
	s := old.clone()
	t.setConfig(s, cfg)
	s.Grows = cfg.Replicas == old.Config.Replicas && (old.Grows || grows(cfg) && !grows(&old.Config))
	s.Sized = s.Sized || t.Version >= GrowVersion && cfg.Replicas == 1 && old.Config.Replicas > 1
	t.assign(s, nodes)
	t.store(s)
	return nil
}

// MayGrow reports whether the stream has one replica only because no client has asked for more.
func (s *Stream) MayGrow() bool {
	return s.Config.Replicas == 1 && !s.Grows && !s.Sized && !grows(&s.Config)
}

// grow leaves the new replicas to the command Repair.
func (t *step) grow(c *Grow) *api.Error {
	old := t.streams.Get(pathOf(c.StreamID))
	if old == nil || !old.MayGrow() {
		return nil
	}
	grown := old.Config
	grown.Replicas = GrownReplicas
	if err := cmp.Or(t.Move(old.Key()).Refusal(), t.checkLimits(c.Account, &grown, old, c.Limits)); err != nil {
		return err
	}
	s := old.clone()
	s.Grows, s.Sized = true, true
	t.store(s)
	return nil
}

// nodesFor returns the nodes that a stream needs for a new configuration. It moves as few replicas
// as possible.
func (t *step) nodesFor(old *Stream, cfg *api.StreamConfig, leader string) (nodes []string, err *api.Error) {
	nodes = old.Nodes()
	if cfg.Replicas != old.Config.Replicas || !reflect.DeepEqual(cfg.Placement, old.Config.Placement) {
		p := placement{State: t.State, View: t.view, config: cfg, old: old, near: leader}
		if nodes, err = p.complete(p.retain(nodes)); err != nil {
			return nil, err
		}
	}
	for _, name := range nodes {
		if n := t.Node(name); n != nil && t.exceedsAssets(n, cfg, old) {
			return nil, NoPeers(tooManyAssets)
		}
		if n := t.Node(name); n != nil && !t.fits(n, cfg, old) {
			return nil, errExceeded(cfg)
		}
	}
	return nodes, nil
}

// setConfig sets a pending configuration, which the stream's leader then applies.
func (t *step) setConfig(s *Stream, cfg *api.StreamConfig) {
	s.Initial = cmp.Or(s.Initial, new(s.Config))
	s.Config, s.ConfigRev, s.Pending, s.Refusal = *cfg, t.Rev, true, nil
}

// configured replaces the listed configuration with the one that the stream actually has.
func (t *step) configured(c *Configured) bool {
	old := t.streams.Get(pathOf(c.StreamID))
	if old == nil || old.ConfigRev != c.Rev || c.Config.Name != c.Name {
		return false
	}
	s := old.clone()
	c.Config.Replicas = max(c.Config.Replicas, 1)
	if !requests.SameConfig(&c.Config, &old.Config) {
		s.Initial, s.Config = cmp.Or(s.Initial, new(s.Config)), c.Config
		if nodes, err := t.nodesFor(old, &s.Config, ""); err == nil {
			t.assign(s, nodes)
		}
	}
	s.Pending, s.Refusal = false, c.Refusal
	t.store(s)
	return true
}

func (t *step) delete(c *Delete) *api.Error {
	doomed := []*Stream{t.streams.Get(pathOf(c.StreamID))}
	if c.All {
		doomed = slices.Collect(t.Streams(c.Account))
	} else if doomed[0] == nil {
		return api.ErrStreamNotFound
	}
	for _, s := range doomed {
		if err := t.Move(s.Key()).Refusal(); err != nil {
			return err
		}
	}
	for _, s := range doomed {
		t.drop(s)
		t.deleted = t.deleted.with(hex.EncodeToString(s.UID[:]), true)
		for _, r := range s.Replicas {
			t.addTombstone(r.Node, s, true)
		}
	}
	return nil
}

func (t *step) addTombstone(node string, s *Stream, deleted bool) {
	stone := &Tombstone{Node: node, StreamID: s.Key(), UID: s.UID, Rev: t.Rev, Deleted: deleted, Created: s.Created}
	t.tombstones = t.tombstones.With(stone.path(), stone)
}

func (t *step) orderRemoval(c *Tombstone) bool {
	if s := t.streams.Get(pathOf(c.StreamID)); !t.Deleted(c.UID) || s != nil && s.UID == c.UID {
		return false
	}
	c.Rev, c.Deleted = t.Rev, true
	t.tombstones = t.tombstones.With(c.path(), c)
	t.changed = append(t.changed, c.StreamID)
	return true
}

func (t *step) hasTombstone(node string, s *Spec) bool {
	return t.tombstones.Get((&Tombstone{Node: node, StreamID: s.Key(), UID: s.UID}).path()) != nil
}

func (t *step) dropTombstone(c *Tombstone) bool {
	if have := t.tombstones.Get(c.path()); have == nil || have.Rev != c.Rev {
		return false
	}
	t.tombstones = t.tombstones.Without(c.path())
	t.changed = append(t.changed, c.StreamID)
	return true
}
