package repair

import (
	"testing"

	"petiole/storage"
	"petiole/storage/wal"
)

func TestBacklog(t *testing.T) {
	for name, tc := range map[string]struct {
		holds, last storage.LSN
		rest, late  []storage.LSN
		from, upTo  storage.LSN // the range to read from the log
	}{
		"checkpointed":                 {0, 20, nil, nil, 0, 20},
		"checkpointed, then published": {0, 20, nil, []storage.LSN{25, 26}, 25, 24},
		"in the log":                   {10, 20, nil, []storage.LSN{25}, 10, 20},
		"not applied":                  {10, 20, []storage.LSN{22, 24}, []storage.LSN{25}, 10, 21},
		"nothing else not applied":     {0, 20, []storage.LSN{22}, nil, 22, 21},
	} {
		records := func(list []storage.LSN) (r []wal.Record) {
			for _, lsn := range list {
				r = append(r, wal.Record{LSN: lsn, Tag: "waits"})
			}
			return r
		}
		var b Backlog
		b.Begin(tc.holds, tc.last, records(tc.rest))
		for _, r := range records(tc.late) {
			b.Add(&r)
		}
		from, upTo, all := b.All()
		if from != tc.from || upTo != tc.upTo || len(all) != len(tc.rest)+len(tc.late) || b.Holds() != tc.from {
			t.Errorf("%s: %d to %d, and %d records", name, from, upTo, len(all))
		}
		for _, r := range all {
			if r.Tag != nil {
				t.Errorf("%s: record %d would be answered again", name, r.LSN)
			}
		}
		b.Add(&wal.Record{LSN: 30}) // this record arrives while the backlog is being written to the spill file
		b.Parked(len(all))
		if from, upTo, all := b.All(); from != 30 || upTo != 29 || len(all) != 1 {
			t.Errorf("%s: after parking %d to %d, and %d records", name, from, upTo, len(all))
		}
		b.Hold(7)
		if b.Parked(1); b.Holds() != 0 {
			t.Errorf("%s: the log has to keep %d", name, b.Holds())
		}
	}
}
