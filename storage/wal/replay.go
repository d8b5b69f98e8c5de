package wal

import (
	"fmt"
	"io"

	"petiole/storage"
)

// Lost is a range of records that the log cannot replay, because their data on disk is damaged or
// missing. They may have been acknowledged.
type Lost struct {
	First, Last storage.LSN
	// Uncertain is set if the number of records is unknown. Last is then the highest LSN that can
	// have been assigned.
	Uncertain bool
	// Before is set if the lost records precede the log's oldest record. Such a loss does not
	// affect a group whose checkpoint is newer than those records.
	Before bool
	// Room is an upper bound of the bytes that the lost records took, or 0 if unknown. It is
	// RoomSegment or RoomLog if whole files are missing.
	Room int64
	// Group, Kind and LastSeq are known if only the data of a single record is damaged. They are
	// its group, its first data byte (0 if it has none) and its Record.Last. Otherwise Group is 0.
	Group   storage.GroupID
	Kind    byte
	LastSeq uint32
	// File and Offset locate the damage, and Reason describes it.
	File   string
	Offset int64
	Reason string
}

// Values of Lost.Room for missing files, whose size is unknown.
const (
	RoomSegment = -1 // the lost records took at most one segment
	RoomLog     = -2 // the lost records may have taken as much as a whole log
)

// Replay calls fn for every record from Oldest on, in order. If fn returns an error, Replay stops
// and returns it unwrapped. Call it after Open and before the first Append. Record.Data is
// immutable and stays valid while it is referenced; it shares a buffer of about 1 MiB with
// neighbouring records. An unreadable record causes a *CorruptError; see ReplayLossy.
func (l *Log) Replay(fn func(Record) error) error {
	return l.replay(&replayer{fn: fn, lost: func(lost Lost) error {
		return &CorruptError{lost.File, lost.Offset, fmt.Sprintf("%s: records %d to %d are lost", lost.Reason, lost.First, lost.Last)}
	}})
}

// ReplayLossy is like Replay, but continues after damage. It calls lost, in log order, for every
// range of unreadable records. Every LSN from Oldest to Durable appears in exactly one call of fn
// or lost. At most one call of lost comes first, for records missing before Oldest. An error from
// lost ends the replay like one from fn. Losses are logged as errors and counted in Stats.
//
// Damaged files with readable records stay in the log until Trim passes them, so that an
// interrupted start repeats with the same result. They are then renamed to "<name>.damaged-<Unix
// seconds>", and are never reused or deleted.
func (l *Log) ReplayLossy(fn func(Record) error, lost func(Lost) error) error {
	return l.ReplaySummaries(fn, lost, nil)
}

// ReplaySummaries is like ReplayLossy, but also passes each segment summary to the callback
// summary. It does so just before the record whose LSN is the summary's Next.
func (l *Log) ReplaySummaries(fn func(Record) error, lost func(Lost) error, summary func(*SegmentSummary) error) error {
	l.lost.Store(0)
	return l.replay(&replayer{fn: fn, summary: summary, lost: func(x Lost) error {
		if !x.Uncertain {
			l.lost.Add(uint64(x.Last - x.First + 1))
		}
		if !x.Before {
			l.o.Log.Error("records of the log are lost", "first_lsn", x.First, "last_lsn", x.Last, "at_most", x.Uncertain,
				"group", x.Group, "file", x.File, "offset", x.Offset, "reason", x.Reason)
		}
		return lost(x)
	}})
}

func (l *Log) replay(r *replayer) error {
	l.mu.Lock()
	segs, gap := l.segs, l.nextGap
	l.mu.Unlock()
	for _, s := range segs {
		if s.gap != nil {
			if err := r.lost(*s.gap); err != nil {
				return err
			}
		}
		if err := l.replaySegment(s, r); err != nil {
			return err
		}
	}
	if gap != nil {
		return r.lost(*gap)
	}
	return nil
}

// replayer holds a replay's callbacks and scratch buffers.
type replayer struct {
	fn      func(Record) error
	lost    func(Lost) error
	summary func(*SegmentSummary) error // nil if summaries are not wanted
	recs    []Record
	gone    []Lost
}

// readSummary returns a segment's summary. It returns nil if the replay wants no summaries, or if
// the summary covers records beyond the segment's end.
func (r *replayer) readSummary(f io.ReaderAt, s *segment) (*SegmentSummary, error) {
	if r.summary == nil {
		return nil, nil
	}
	n, err := readSummary(f, &s.hdr)
	if err != nil {
		return nil, fmt.Errorf("read the summary of %s: %w", s.path, err)
	}
	if n != nil && n.Next > s.next {
		n = nil
	}
	return n, nil
}

func (l *Log) replaySegment(s *segment, r *replayer) (err error) {
	empty := s.end == segmentHeaderSize && s.next == s.hdr.first
	if empty && r.summary == nil {
		return nil
	}
	f, err := l.o.FS.Open(s.path, false)
	if err != nil {
		return fmt.Errorf("replay log: %w", err)
	}
	defer f.Close() // read-only
	sc := newScanner(f, s.size, &s.hdr)
	sc.limit, sc.fresh = s.end, true
	lost := func(x Lost, pos int64) error {
		s.damaged = true
		x.File, x.Offset = s.path, pos
		return r.lost(x)
	}
	summary, err := r.readSummary(f, s)
	if err != nil {
		return fmt.Errorf("replay log: %w", err)
	}
	for {
		if summary != nil && sc.next >= summary.Next {
			if err := r.summary(summary); err != nil {
				return err
			}
			summary = nil
		}
		if sc.next >= s.next {
			return nil
		}
		pos, next := sc.pos, sc.next
		h, payload, bad, err := sc.step()
		if err != nil {
			return fmt.Errorf("replay log: read %s: %w", s.path, err)
		}
		if bad == "" && h.kind == kindFooter {
			bad = "footer before the end of the batches"
		}
		if bad == "" {
			if err := r.batch(&h, payload, sc.seed, func(x Lost) error { return lost(x, pos) }); err != nil {
				return err
			}
			continue
		}
		found, err := sc.resync(pos)
		if err != nil {
			return fmt.Errorf("replay log: read %s: %w", s.path, err)
		}
		if !found || sc.next > s.next {
			sc.next = s.next
		}
		if summary != nil && next < summary.Next && summary.Next < sc.next {
			if err := lost(Lost{First: next, Last: summary.Next - 1, Reason: bad}, pos); err != nil {
				return err
			}
			if err := r.summary(summary); err != nil {
				return err
			}
			next, summary = summary.Next, nil
		}
		if sc.next > next {
			if err := lost(Lost{First: next, Last: sc.next - 1, Reason: bad}, pos); err != nil {
				return err
			}
		}
	}
}

// batch passes a batch's records and losses to the callbacks.
func (r *replayer) batch(h *batchHeader, payload []byte, seed uint32, lost func(Lost) error) error {
	if h.kind != kindRecords {
		return nil
	}
	r.recs, r.gone = decodeRecords(r.recs[:0], r.gone[:0], payload, h, seed)
	gone := r.gone
	for i := range r.recs {
		for ; len(gone) > 0 && gone[0].First < r.recs[i].LSN; gone = gone[1:] {
			if err := lost(gone[0]); err != nil {
				return err
			}
		}
		if err := r.fn(r.recs[i]); err != nil {
			return err
		}
	}
	for _, x := range gone {
		if err := lost(x); err != nil {
			return err
		}
	}
	clear(r.recs)
	return nil
}

// SkipTo raises the next record's LSN to next, if that is higher. Call it after Replay and before
// the first append if a checkpoint shows that the log lost records, so that their LSNs are not
// reused.
func (l *Log) SkipTo(next storage.LSN) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usable(); err != nil {
		return err
	}
	if next <= l.next {
		return nil
	}
	if !l.pristine {
		return fmt.Errorf("wal: SkipTo after an append")
	}
	first := l.next
	if l.nextGap != nil {
		first = l.nextGap.First
	}
	l.nextGap = &Lost{First: first, Last: next - 1, Uncertain: true, File: l.active.path, Reason: "the log ends before what has been checkpointed"}
	l.active.full = true
	l.plan.restart(l.active)
	l.setRecovered(next)
	return nil
}
