package ordering

import (
	"slices"
	"testing"

	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// Each record comes back once, in order, with its tag.
func TestLocal(t *testing.T) {
	type got struct {
		data string
		tag  any
	}
	var back []got
	l, err := wal.Open(wal.Options{FS: vfs.OS, Dir: t.TempDir(), SegmentSize: 1 << 20, OnCommit: func(records []wal.Record) {
		for i := range records {
			r := &records[i]
			back = append(back, got{string(r.Data), r.Tag})
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	o := NewLocal(l)
	if err := l.Replay(func(wal.Record) error { return nil }); err != nil {
		t.Fatal(err)
	}
	const group = storage.GroupID(2)
	for _, err := range []error{
		o.Propose(group, "a", []byte("pl"), []byte("ain")),
		o.ProposeLazy(group, "b", []byte("lazy")),
		o.ProposeLazy(group, nil, []byte("untagged")),
		o.ProposeUrgent(group, "c", []byte("urgent")),
		o.ProposeEntry(group, []byte("entry")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := o.Backlog(); got != 5 {
		t.Errorf("%d records are under way", got)
	}
	if err := o.Commit(); err != nil {
		t.Fatal(err)
	}
	if want := []got{{"plain", "a"}, {"lazy", "b"}, {"untagged", nil}, {"urgent", "c"}, {"entry", nil}}; !slices.Equal(back, want) {
		t.Errorf("%v, want %v", back, want)
	}
	if o.Backlog() != 0 || o.Durable() != 5 {
		t.Errorf("%d under way, durable up to %d", o.Backlog(), o.Durable())
	}
}
