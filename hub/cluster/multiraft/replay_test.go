package multiraft

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage"
	"petiole/storage/wal"
)

func TestCopiedEntryKeepsItsSuccessors(t *testing.T) {
	entry := func(kind, index uint64) record {
		id := entryID{index, 1}
		return record{kind: kind, id: id, prevTerm: 1, entry: newEntry(id, pb.EntryNormal, nil)}
	}
	base := entryID{1, 1}
	p := newReplay()
	for i, r := range []record{
		{kind: kindRestartPoint, id: base, restartPoint: restartPoint{base: base, conf: newConf()}},
		entry(kindEntry, 2), entry(kindEntry, 3), entry(kindCopy, 2),
	} {
		r.group = stream
		if err := p.record(wal.Record{LSN: storage.LSN(i + 1), Group: 2, Last: uint32(i + 1), Data: r.appendHead(nil)}); err != nil {
			t.Fatal(err)
		}
	}
	if s, lost := p.newest[stream].restore(); s.last() != 3 || lost != "" {
		t.Errorf("the log ends at entry %d (%q), want 3", s.last(), lost)
	}
}
