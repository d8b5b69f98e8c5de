package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"petiole/storage"
)

// liveFile is a file whose name marks it as a segment, together with what readSegment found in it.
type liveFile struct {
	path   string
	num    uint64
	s      *segment // nil if the file is unusable
	damage error    // the damage found, if any
	size   int64
}

// chain is the result of ordering a directory's segment files into one log.
type chain struct {
	segs   []*segment // the log's segments, oldest first
	out    []liveFile // files that are unusable or belong to another log
	damage []error    // damage to the files, in log order
	logID  [16]byte
	num    uint64 // highest segment number
	// after describes the records that are missing after the last segment, if any. Its field Last
	// is not set, because the number of those records is unknown.
	after *Lost
}

// link joins segment files, sorted by number, into a chain. For each segment it records any records
// missing before it, and it works out the end of a segment whose footer is missing.
func link(files []liveFile) chain {
	c := chain{}
	c.logID = majority(files)
	var missing *liveFile // the latest file that was rejected after the last accepted segment
	for i := range files {
		f := &files[i]
		c.num = max(c.num, f.num)
		if f.damage != nil {
			c.damage = append(c.damage, f.damage)
		}
		if f.s != nil {
			if err := c.join(f, missing); err == nil {
				missing = nil
				continue
			} else {
				c.damage = append(c.damage, err)
				f.damage = err
			}
		}
		c.out = append(c.out, *f)
		missing = f
	}
	last := (*segment)(nil)
	next := storage.LSN(1)
	if n := len(c.segs); n > 0 {
		last = c.segs[n-1]
		next = last.next // provisional if the segment has no footer: Open then scans it for its real end
	}
	switch {
	case missing != nil:
		c.after = &Lost{First: next, Uncertain: true, Room: RoomSegment, File: missing.path, Reason: reason(missing.damage)}
	case last != nil && last.sealed:
		path := filepath.Join(filepath.Dir(last.path), segmentName(last.hdr.num+1, liveSuffix))
		c.after = &Lost{First: next, Uncertain: true, Room: RoomSegment, File: path, Reason: "the segment is missing"}
		c.damage = append(c.damage, &CorruptError{path, 0, "a segment is missing after " + filepath.Base(last.path)})
	}
	return c
}

// join appends a segment to the chain, or returns why it does not belong there. missing is a
// rejected file just before it, or nil.
func (c *chain) join(f, missing *liveFile) error {
	s := f.s
	if s.reconstructed && logWord(s.hdr.logID) == logWord(c.logID) {
		s.hdr.logID = c.logID
	}
	if s.hdr.logID != c.logID {
		return &CorruptError{s.path, 40, "the segment belongs to another log"}
	}
	if len(c.segs) == 0 {
		switch {
		case missing != nil && s.hdr.first > 1:
			// The file before this segment is unusable and its first LSN is unknown, so report all
			// earlier LSNs as possibly lost.
			s.gap = &Lost{First: 1, Last: s.hdr.first - 1, Uncertain: true, Before: true, Room: RoomLog, File: missing.path, Reason: reason(missing.damage)}
		case s.hdr.first > s.hdr.prev:
			s.gap = &Lost{First: s.hdr.prev, Last: s.hdr.first - 1, Uncertain: true, Before: true, Room: RoomSegment, File: s.path, Offset: 72, Reason: earlierLoss}
		}
		c.segs = append(c.segs, s)
		return nil
	}
	last := c.segs[len(c.segs)-1]
	next := last.next // the next LSN according to the previous segment
	if !last.sealed {
		next = max(next, s.hdr.prev)
	}
	if s.hdr.first < next {
		return &CorruptError{s.path, 32, fmt.Sprintf("the segment starts with LSN %d where LSN %d has to follow", s.hdr.first, next)}
	}
	if !last.sealed {
		// Either the power failed between creating s and writing the previous segment's footer, or
		// that footer is damaged. The header of s gives the previous segment's end.
		last.missingFooter, last.next, last.end = true, next, batchLimit(last.size, &last.hdr)
	}
	if s.hdr.first > next {
		// LSNs are missing between the two segments. The header of s shows whether the log skipped
		// them on purpose, which it does after losing an unknown number of records. In that case
		// the number of lost records is uncertain.
		s.gap = &Lost{First: next, Last: s.hdr.first - 1, Uncertain: s.hdr.prev == next, File: s.path, Offset: 72, Reason: earlierLoss}
		if s.gap.Uncertain {
			s.gap.Room = RoomSegment
		} else {
			s.gap.Reason = "a segment is missing"
			if missing != nil {
				s.gap.File, s.gap.Offset, s.gap.Reason = missing.path, 0, reason(missing.damage)
			} else {
				c.damage = append(c.damage, &CorruptError{s.path, 32, fmt.Sprintf(
					"the segment starts with LSN %d where LSN %d has to follow: a segment is missing", s.hdr.first, next)})
			}
		}
	}
	c.segs = append(c.segs, s)
	return nil
}

// trimsReported reports whether all segments were written with Options.OnTrim set.
func (c *chain) trimsReported() bool {
	return !slices.ContainsFunc(c.segs, func(s *segment) bool { return s.hdr.flags&headerTrimsReported == 0 && !s.reconstructed })
}

// ID returns the first 32 bits of the log's ID, which every batch header carries.
func (l *Log) ID() uint32 { return logWord(l.logID) }

// Expect sets the LSN from which the log must have records: the last value passed to
// Options.OnTrim. If the log begins later, its oldest files are missing, which the log cannot
// detect by itself. The replay then reports their records as lost. Expect does nothing if some
// segments were written without OnTrim. Call it between Open and the replay.
func (l *Log) Expect(from storage.LSN) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := (chain{segs: l.segs}); !c.trimsReported() {
		return
	}
	s := l.segs[0]
	gap := Lost{Last: s.hdr.first - 1, Room: RoomLog, File: s.path, Offset: 32, Reason: "the oldest files of the log are missing"}
	if s.gap != nil {
		gap = *s.gap
		// The parameter from tells where the missing records begin. So their number is now known,
		// unless the log skipped LSNs on purpose after an earlier loss.
		gap.Uncertain = s.hdr.prev < s.hdr.first
	}
	gap.Before, gap.First = true, from
	s.gap = &gap
	if gap.Last < from {
		s.gap = nil // nothing is lost: the missing records had been trimmed, or were about to be
	}
}

const earlierLoss = "lost at an earlier start"

// reason returns the Reason of a CorruptError, or the text of any other error.
func reason(err error) string {
	if ce, ok := errors.AsType[*CorruptError](err); ok {
		return ce.Reason
	}
	return err.Error()
}

// majority returns the log ID that most segments have. The newest segment wins a tie.
func majority(files []liveFile) (id [16]byte) {
	votes := map[[16]byte]int{}
	for _, whole := range []bool{true, false} {
		for i := range files {
			if s := files[i].s; s != nil && s.reconstructed != whole {
				votes[s.hdr.logID]++
				if votes[s.hdr.logID] >= votes[id] {
					id = s.hdr.logID
				}
			}
		}
		if len(votes) > 0 {
			break
		}
	}
	return id
}
