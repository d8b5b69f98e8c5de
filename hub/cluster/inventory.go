package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// localCopy describes what this node stores under one stream name. The zero value means nothing.
type localCopy struct {
	family  multiraft.ID
	local   bool // the copy is an unreplicated stream that serves clients
	machine *jetstream.Replicated
	group   *multiraft.Group // the Raft replica that drives the stream's state machine, or nil
	id      multiraft.ID     // the ID of the Raft group that the replica above belongs to
	former  multiraft.ID     // during a recovery, the Raft group whose other replicas can supply damaged messages; else 0
	// removalOrder is set once the node has begun to remove this copy, and holds the order (tombstone)
	// to do so. The removal must finish even if the meta state withdraws the order.
	removalOrder *meta.Tombstone

	inbound   *Inbound  // the latest connection that has filled the copy of an arriving stream, or nil
	since     time.Time // when this node began to lead
	confirmed uint64    // the last Raft term of the stream in which this node, as the stream's leader, has caught up with the meta state
	salvaged  time.Time
	arrived   time.Time // when inbound last changed; a group is founded on the copy right afterwards
	fenced    bool      // the copy may be outdated, so the unreplicated stream is suspended or the Raft replica is stopped
	standby   bool      // the Raft replica may vote, but may not serve clients yet
	conflict  bool      // the cluster has refused to add this unreplicated stream to the meta state
	trouble   string    // cause and remedy of the current problem, or ""
}

// inventory lists the node's streams and Raft logs, and reports to the directory which streams the
// node leads.
type inventory struct {
	dir *directory

	mu     sync.Mutex
	copies map[accounts.StreamID]localCopy
	keys   map[multiraft.ID]accounts.StreamID // stream names, by [meta.Family] of the stream's group ID
	logs   map[multiraft.ID][]multiraft.ID    // the IDs of each stream's Raft logs in ascending order, by [meta.Family]
	// The events that advisories are published for: the streams that this node has begun to lead,
	// and for each stream without a leader the time since which it has had none.
	elected    map[accounts.StreamID]bool
	leaderless map[accounts.StreamID]time.Time
}

func newInventory(dir *directory) *inventory {
	return &inventory{
		dir: dir, copies: map[accounts.StreamID]localCopy{}, keys: map[multiraft.ID]accounts.StreamID{}, logs: map[multiraft.ID][]multiraft.ID{},
		elected: map[accounts.StreamID]bool{}, leaderless: map[accounts.StreamID]time.Time{},
	}
}

func (v *inventory) get(k accounts.StreamID) localCopy {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.copies[k]
}

func (v *inventory) all() map[accounts.StreamID]localCopy {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.copies)
}

// of returns this node's copies of one stream, which the argument family identifies (see
// [meta.Family]). For [allFamilies] it returns the copies of all streams.
func (v *inventory) of(family multiraft.ID) []localCopy {
	v.mu.Lock()
	defer v.mu.Unlock()
	if family == allFamilies {
		return slices.Collect(maps.Values(v.copies))
	}
	if k, ok := v.keys[family]; ok {
		return []localCopy{v.copies[k]}
	}
	return nil
}

func (v *inventory) keyOf(id multiraft.ID) (accounts.StreamID, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	k, ok := v.keys[meta.Family(id)]
	return k, ok
}

// edit changes the inventory's entry for this node's copy of a stream, and then updates what other
// nodes are told about whether this node leads the stream.
func (v *inventory) edit(k accounts.StreamID, change func(*localCopy)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	h := v.copies[k]
	before := h.family
	change(&h)
	if before != h.family {
		delete(v.keys, before)
		delete(v.leaderless, k)
		v.dir.claim(before, leaderClaim{})
	}
	if h.family != 0 {
		v.keys[h.family] = k
		v.announceLocked(k, &h)
	}
	v.copies[k] = h
	if h.family == 0 && h.trouble == "" {
		delete(v.copies, k)
	}
}

func (v *inventory) announceLocked(k accounts.StreamID, h *localCopy) {
	var claim leaderClaim
	var st multiraft.Status
	if h.local {
		claim.Group = h.family
	} else if h.group != nil {
		st = h.group.Status()
		if st.Serving {
			claim = leaderClaim{h.id, st.Term}
		}
	}
	if v.dir.claim(h.family, claim) && st.Serving {
		h.since, v.elected[k] = time.Now().UTC(), true
	}
	if h.group == nil || st.Leader != 0 {
		delete(v.leaderless, k)
	} else if _, ok := v.leaderless[k]; !ok {
		v.leaderless[k] = time.Now()
	}
}

// takeEvents returns the streams that the node has begun to lead, and the streams that have had no
// leader for d. A leaderless stream is returned again after another d.
func (v *inventory) takeEvents(d time.Duration) (elected, leaderless []accounts.StreamID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	elected = slices.Collect(maps.Keys(v.elected))
	clear(v.elected)
	for k, since := range v.leaderless {
		if time.Since(since) >= d {
			leaderless, v.leaderless[k] = append(leaderless, k), time.Now()
		}
	}
	return elected, leaderless
}

// addLog records that this node may have a Raft log with this group ID.
func (v *inventory) addLog(id multiraft.ID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ids := v.logs[meta.Family(id)]
	if i, ok := slices.BinarySearch(ids, id); !ok {
		v.logs[meta.Family(id)] = slices.Insert(ids, i, id)
	}
}

func (v *inventory) forgetLogs(family multiraft.ID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.logs, family)
}

func (v *inventory) logsOf(family multiraft.ID) []multiraft.ID {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.logs[family])
}
