package loss

import (
	"math"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

const group = storage.GroupID(5)

// In each case, the stream's last sequence is 10 when the log loses the records with the LSNs 20 to
// 22.
func TestSequences(t *testing.T) {
	const last = 10
	plain := &api.StreamConfig{}
	publish := (&command.Publish{}).AppendTo(nil)
	ack := []byte{byte(command.KindConsumerDelete)}
	skip := (&command.Skip{To: 12}).AppendTo(nil)
	lost := wal.Lost{First: 20, Last: 22}
	for name, tc := range map[string]struct {
		lost []wal.Lost
		note *wal.SegmentSummary
		next *wal.Record
		want uint64 // the number of sequences expected to be skipped before the record in the field next is applied
		left uint64 // the number of lost sequences expected to remain unskipped after that record
	}{
		"nothing lost":                     {next: &wal.Record{Data: publish, Last: 11}},
		"nothing follows":                  {lost: []wal.Lost{lost}, left: 3},
		"the next record tells":            {lost: []wal.Lost{lost}, next: &wal.Record{Data: publish, Last: 13}, want: 2},
		"it tells that none was lost":      {lost: []wal.Lost{lost}, next: &wal.Record{Data: publish, Last: 11}},
		"one that stores nothing tells":    {lost: []wal.Lost{lost}, next: &wal.Record{Data: ack, Last: 12}, want: 2},
		"an old record does not tell":      {lost: []wal.Lost{lost}, next: &wal.Record{Data: publish}, want: 3},
		"an old one that stores nothing":   {lost: []wal.Lost{lost}, next: &wal.Record{Data: ack}, left: 3},
		"a skip has it in itself":          {lost: []wal.Lost{lost}, next: &wal.Record{Data: skip, Last: 12}, left: 3},
		"a note tells":                     {lost: []wal.Lost{lost}, note: &wal.SegmentSummary{Next: 23, Groups: []wal.GroupLast{{Group: group, Last: 11}}}, left: 1},
		"a note knows that there was none": {lost: []wal.Lost{lost}, note: &wal.SegmentSummary{Next: 23, CompleteFrom: 15}, left: 0},
		"a note knows too little":          {lost: []wal.Lost{lost}, note: &wal.SegmentSummary{Next: 23, CompleteFrom: 21}, left: 3},
		"two losses":                       {lost: []wal.Lost{lost, {First: 30, Last: 30}}, left: 4},
		"the header alone is intact":       {lost: []wal.Lost{{First: 20, Last: 20, Group: group, Kind: byte(command.KindPublish), LastSeq: 11}}, left: 1},
	} {
		var q Sequences
		for _, l := range tc.lost {
			q.Lose(&l, l.First, last, plain, plain)
		}
		if tc.note != nil {
			q.Note(tc.note, group, last)
		}
		got := uint64(0)
		if tc.next != nil {
			got = q.Before(tc.next, last)
		}
		if got != tc.want || q.Missing() != tc.left {
			t.Errorf("%s: %d are left out, want %d; %d are missing, want %d", name, got, tc.want, q.Missing(), tc.left)
		}
		if q.Settle(); q.Missing() != 0 || q.Before(&wal.Record{Data: publish, Last: 20}, last) != 0 {
			t.Errorf("%s: it is not settled", name)
		}
	}
	// Record headers have only the low 32 bits of a sequence.
	var q Sequences
	q.Lose(&lost, 20, math.MaxUint32, plain)
	if got := q.Before(&wal.Record{Data: publish, Last: 2}, math.MaxUint32); got != 2 {
		t.Errorf("over 1<<32: %d are left out", got)
	}
}

func TestMostMessages(t *testing.T) {
	plain, atomic := &api.StreamConfig{}, &api.StreamConfig{AllowAtomicPublish: true}
	edges := &api.StreamConfig{Metadata: map[string]string{api.MetaIngest: "true"}}
	for _, tc := range []struct {
		lost wal.Lost
		cfg  *api.StreamConfig
		want uint64
	}{
		{wal.Lost{First: 1, Last: 3}, plain, 3},
		{wal.Lost{First: 1, Last: 3}, atomic, 3000},
		{wal.Lost{First: 1, Last: 3}, edges, 3 << 16},
		{wal.Lost{First: 1, Last: 3, Room: 290}, plain, 3},
		{wal.Lost{First: 1, Last: 30, Room: 290}, plain, 10},
		{wal.Lost{First: 1, Last: 3, Room: 1200}, edges, 100},
		{wal.Lost{First: 1, Last: 1 << 40, Room: 290, Uncertain: true}, plain, 10},
		{wal.Lost{First: 1, Last: 1, Group: group, Kind: byte(command.KindPublish)}, edges, 1},
		{wal.Lost{First: 1, Last: 1, Group: group, Kind: byte(command.KindPurge)}, edges, 0},
		{wal.Lost{First: 1, Last: 1, Group: group, Kind: byte(command.KindIngest)}, edges, 1 << 16},
	} {
		if got := MaxMessages(&tc.lost, tc.cfg); got != tc.want {
			t.Errorf("%+v of %+v: %d, want %d", tc.lost, tc.cfg.Metadata, got, tc.want)
		}
	}
}

func TestRecords(t *testing.T) {
	var r Records
	for _, l := range []wal.Lost{
		{First: 5, Last: 6}, {First: 7, Last: 7}, // these two adjacent ranges are merged into one
		{First: 8, Last: 8, Group: group}, {First: 9, Last: 9, Group: group + 1}, {First: 20, Last: 30, Uncertain: true}, {First: 31, Last: 31},
	} {
		r.Add(l)
	}
	if len(r) != 5 || r[0].Last != 7 {
		t.Fatalf("lost are %+v", r)
	}
	read := r.Of(group, 7)
	for _, step := range []struct {
		upTo storage.LSN
		want []storage.LSN // the first LSN of each reported loss
	}{{4, nil}, {6, []storage.LSN{5}}, {19, []storage.LSN{8}}, {25, []storage.LSN{20}}, {25, nil}, {40, []storage.LSN{31}}} {
		var got []storage.LSN
		read.Through(step.upTo, func(l *wal.Lost) { got = append(got, l.First) })
		if !slices.Equal(got, step.want) {
			t.Errorf("through %d: lost from %v on, want %v", step.upTo, got, step.want)
		}
	}
}
