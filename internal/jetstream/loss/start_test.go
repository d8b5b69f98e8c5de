package loss

import (
	"path/filepath"
	"testing"

	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

func TestStart(t *testing.T) {
	meta, err := metadb.Open(filepath.Join(t.TempDir(), "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer meta.Close()
	for _, want := range []Start{{}, {7, 100}, {}} {
		if err := want.Write(meta); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadStart(meta); got != want || err != nil {
			t.Errorf("read is %+v, %v, want %+v", got, err, want)
		}
	}
}

// Missing reports the records that were removed from the start of a log. In this test the store
// needs the log with ID 7, from LSN 100 on.
func TestMissing(t *testing.T) {
	begin := Start{Log: 7, From: 100}
	log := func(id uint32, first storage.LSN) *wal.Info {
		return &wal.Info{ID: id, TrimsReported: true, Segments: []wal.SegmentInfo{{First: first}}}
	}
	for _, tc := range []struct {
		start      Start
		log        *wal.Info
		from, last storage.LSN
	}{
		{begin, log(7, 90), 0, 0},
		{begin, log(7, 100), 0, 0},
		{begin, log(7, 150), 100, 149},
		{begin, log(8, 1), 100, 0},
		{begin, &wal.Info{}, 100, 0},
		{Start{}, log(7, 150), 0, 0},
	} {
		if from, last := tc.start.Missing(tc.log); from != tc.from || last != tc.last {
			t.Errorf("%+v, %+v: missing are %d to %d", tc.start, tc.log, from, last)
		}
	}
	for _, tc := range []struct {
		start           Start
		id              uint32
		written, newest storage.LSN
		short           bool
		first, last     storage.LSN
	}{
		{begin, 7, 200, 150, false, 0, 0},
		{begin, 7, 99, 50, false, 0, 0},
		{begin, 7, 120, 150, true, 121, 150 + 10},
		{begin, 7, 50, 40, true, 51, 100 + 10},
		{begin, 8, 300, 150, true, 100, 300 + 10},
		{Start{}, 8, 120, 150, true, 121, 150},
	} {
		l, short := tc.start.End(tc.id, tc.written, tc.newest, 10*minRecord)
		if short != tc.short || l.First != tc.first || l.Last != tc.last {
			t.Errorf("a log that ends at %d, checkpointed up to %d: %+v, %t", tc.written, tc.newest, l, short)
		}
	}
}
