package site

import (
	"encoding/json"
	"maps"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/exportdata"
	"petiole/sync/export"
)

// `hub recover` continues from one node's copy, which may be a backup. Messages that only the other nodes had leave
// no trace, so the ledgers count an unknown loss, as after an edge's restore. Each recovery founds a new Raft group.

// groups identifies the Raft groups that the ledgers have counted.
type groups struct {
	Meta    uint64                  `json:"meta"`    // [meta.State.Recovered]
	Streams map[string]multiraft.ID `json:"streams"` // of the exported streams, by UID
}

// compareGroups returns the present groups. It reports whether they differ from the recorded ones, and whether
// a recovery is the cause.
func (t *term) compareGroups() (now groups, changed, recovered bool) {
	state := t.node.Cluster.State()
	var before groups
	known := json.Unmarshal(state.Value(groupsKey).Data, &before) == nil
	now = groups{Meta: state.Recovered, Streams: map[string]multiraft.ID{}}
	recovered = known && before.Meta != now.Meta
	for _, k := range t.exportedStreams() {
		if s := state.Stream(k.Account, k.Name); s != nil && s.Group != 0 {
			uid := exportdata.UID(s.UID).String()
			former, had := before.Streams[uid]
			now.Streams[uid], recovered = s.Group, recovered || had && former != s.Group
		}
	}
	return now, !known || recovered || !maps.Equal(now.Streams, before.Streams), recovered
}

func (t *term) saveGroups(g groups) error {
	value, _ := json.Marshal(g) // strings and numbers always encode
	return t.claim.put(meta.Change{Key: groupsKey, Value: value})
}

// countRecovery runs before the term's first link opens the ledgers.
func (t *term) countRecovery() error {
	now, _, recovered := t.compareGroups()
	if recovered {
		if err := export.MarkRestored(t.states); err != nil {
			return err
		}
	}
	return t.saveGroups(now)
}

// noteGroups records the groups of new exports, and ends the term after a recovery.
func (t *term) noteGroups() {
	switch now, changed, recovered := t.compareGroups(); {
	case recovered:
		t.recovered.Store(true)
	case changed:
		_ = t.saveGroups(now) // the next call tries again
	}
}
