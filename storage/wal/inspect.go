package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/storage"
)

// SegmentInfo describes a live segment, as Scan found it.
type SegmentInfo struct {
	File    string      // path
	First   storage.LSN // LSN of the segment's first record, or of the next record if the segment is empty
	Next    storage.LSN // LSN after the last record
	Durable storage.LSN // highest LSN that any batch header in the segment records as synced
	Size    int64       // file size in bytes
	Used    int64       // bytes of header and batches; the rest is preallocated
	Batches int         // number of batches that hold records
	Records int
	Created time.Time
	Sealed  bool
	Summary *SegmentSummary // nil if missing or damaged
	Closed  bool            // this is the newest segment, and it was closed cleanly or is still unused; the next start continues in it
	Torn    bool            // ends in an incomplete, unacknowledged batch, which the next start cuts off
}

// SpareInfo describes a file that is not part of the log.
type SpareInfo struct {
	File string
	Size int64
}

// Info is what Scan found in a log directory.
type Info struct {
	Segments    []SegmentInfo // oldest first, including unreadable ones
	Spares      []SpareInfo
	Quarantined []SpareInfo // damaged files that were renamed out of the log
	// Damage holds the findings that a power cut does not explain: *CorruptError values, and errors
	// that wrap ErrFormat. Damage to whole files comes first, then damage within files, in log
	// order.
	Damage []error
	// ID is the value of Log.ID. TrimsReported is set if the log was written with Options.OnTrim
	// set; see Log.Expect.
	ID            uint32
	TrimsReported bool
}

// Scan reads the whole log in dir and verifies every record, without opening the log. It opens
// files read-only and recovers nothing. fn, if not nil, is called for every intact record in order,
// and may keep its Data. If fn returns an error, Scan stops and returns it unwrapped. Damage is
// reported in the result and does not end the scan. Other errors come from the file system.
//
// The caller must keep other processes from writing to dir.
func Scan(dir string, fn func(Record) error) (*Info, error) {
	return ScanSummaries(dir, fn, nil)
}

// ScanSummaries is like Scan, but also passes each segment summary to the callback summary. It does
// so just before the record whose LSN is the summary's Next.
func ScanSummaries(dir string, fn func(Record) error, summary func(*SegmentSummary) error) (*Info, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("scan log: %w", err)
	}
	in := &inspection{info: &Info{}, r: replayer{fn: fn, summary: summary}}
	if fn == nil {
		in.r.fn = func(Record) error { return nil }
	}
	if summary == nil {
		in.r.summary = func(*SegmentSummary) error { return nil }
	}
	var files []liveFile
	for _, e := range entries { // sorted
		path := filepath.Join(dir, e.Name())
		num, live := parseSegmentName(e.Name(), liveSuffix)
		if live {
			f, err := in.load(path, num)
			if err != nil {
				return nil, err
			}
			files = append(files, f)
			continue
		}
		spare, quarantined := strings.HasSuffix(e.Name(), spareSuffix), strings.Contains(e.Name(), damagedSuffix)
		if !spare && !quarantined {
			continue
		}
		fi, err := e.Info()
		switch {
		case errors.Is(err, fs.ErrNotExist):
			// Skip the file: a running log has just renamed this spare file to a segment.
		case err != nil:
			return nil, fmt.Errorf("scan log: %w", err)
		case spare:
			in.info.Spares = append(in.info.Spares, SpareInfo{path, fi.Size()})
		default:
			in.info.Quarantined = append(in.info.Quarantined, SpareInfo{path, fi.Size()})
		}
	}
	c := link(files)
	in.info.Damage = c.damage
	in.info.ID, in.info.TrimsReported = logWord(c.logID), c.trimsReported()
	for i := range files {
		f := &files[i]
		si := SegmentInfo{File: f.path, Size: f.size}
		at := slices.Index(c.segs, f.s)
		if f.s == nil || at < 0 {
			in.info.Segments = append(in.info.Segments, si)
			continue
		}
		si.First, si.Next, si.Created = f.s.hdr.first, f.s.hdr.first, time.Unix(0, f.s.hdr.created)
		si.Used, si.Sealed = segmentHeaderSize, f.s.sealed
		// A missing footer is no damage if the next segment is the last one and empty: the power
		// may have failed between creating that segment and writing this footer.
		fresh := at == len(c.segs)-2 && c.after == nil && in.isEmpty(c.segs[at+1])
		err := in.segment(f.s, &si, fresh)
		in.info.Segments = append(in.info.Segments, si)
		if err != nil {
			return in.info, err
		}
	}
	return in.info, nil
}

// inspection holds the state of a running Scan.
type inspection struct {
	info *Info
	r    replayer
}

func (in *inspection) damage(path string, off int64, format string, args ...any) {
	in.info.Damage = append(in.info.Damage, &CorruptError{path, off, fmt.Sprintf(format, args...)})
}

// load reads the header and the footer of a segment file.
func (in *inspection) load(path string, num uint64) (f liveFile, err error) {
	file, err := os.Open(path)
	if err != nil {
		return f, fmt.Errorf("scan log: %w", err)
	}
	defer file.Close() // read-only
	fi, err := file.Stat()
	if err != nil {
		return f, fmt.Errorf("scan log: %w", err)
	}
	f = liveFile{path: path, num: num, size: fi.Size()}
	f.s, f.damage, err = readSegment(file, path, fi.Size(), num)
	if errors.Is(err, ErrFormat) {
		f.damage, err = err, nil
	}
	if err != nil {
		err = fmt.Errorf("scan log: read %s: %w", path, err)
	}
	return f, err
}

// isEmpty reports whether a segment holds no batch.
func (in *inspection) isEmpty(s *segment) bool {
	f, err := os.Open(s.path)
	if err != nil {
		return false
	}
	defer f.Close() // read-only
	t, err := scanTail(f, s.size, &s.hdr)
	return err == nil && t.empty
}

// segment scans one segment of the log. fresh is set if the next segment has just been created.
func (in *inspection) segment(s *segment, si *SegmentInfo, fresh bool) error {
	f, err := os.Open(s.path)
	if err != nil {
		return fmt.Errorf("scan log: %w", err)
	}
	defer f.Close() // read-only
	if !s.sealed && !s.missingFooter {
		t, err := scanTail(f, s.size, &s.hdr)
		if err != nil {
			return fmt.Errorf("scan log: read %s: %w", s.path, err)
		}
		si.Closed = (t.closed || t.empty) && t.damage == ""
		s.end, s.next, s.batches, si.Torn = t.end, t.next, t.batches, t.torn && t.damage == ""
		if missing := s.hdr.length - s.size; missing > 0 {
			in.damage(s.path, s.size, "the file is truncated, %d bytes are missing", missing)
		}
	}
	before := len(in.info.Damage)
	if si.Summary, err = in.r.readSummary(f, s); err != nil {
		return fmt.Errorf("scan log: %w", err)
	}
	summary := si.Summary
	pass := func(next storage.LSN) error { // passes the segment summary to the callback once the scan has reached the summary's LSN
		n := summary
		if n == nil || next < n.Next {
			return nil
		}
		summary = nil
		return in.r.summary(n)
	}
	sc := newScanner(f, s.size, &s.hdr)
	sc.limit, sc.fresh = s.end, true
	end := int64(0)
	for sc.next < s.next || !s.missingFooter && sc.pos < s.end {
		if err := pass(sc.next); err != nil {
			return err
		}
		pos, next := sc.pos, sc.next
		h, payload, bad, err := sc.step()
		if err != nil {
			return fmt.Errorf("scan log: read %s: %w", s.path, err)
		}
		if bad == "" && h.kind == kindFooter {
			bad = "footer before the end of the batches"
		}
		if bad == "" {
			end = sc.pos
			si.Durable = max(si.Durable, h.durable)
			if h.kind == kindRecords {
				si.Batches++
			}
			err := in.r.batch(&h, payload, sc.seed, func(x Lost) error {
				si.Records -= int(x.Last - x.First + 1)
				what := ""
				if x.Group != 0 {
					what = fmt.Sprintf(" of group %d", x.Group)
				}
				in.damage(s.path, pos, "%s; LSN %d to %d%s cannot be read", x.Reason, x.First, x.Last, what)
				return nil
			})
			if err != nil {
				return err
			}
			si.Records += int(h.count)
			continue
		}
		found, err := sc.resync(pos)
		if err != nil {
			return fmt.Errorf("scan log: read %s: %w", s.path, err)
		}
		if found && sc.next <= s.next {
			in.damage(s.path, pos, "%s; the log goes on at offset %d with LSN %d (LSN %d was expected here)", bad, sc.pos, sc.next, next)
			continue
		}
		if next < s.next {
			in.damage(s.path, pos, "%s; the records from LSN %d to %d cannot be read", bad, next, s.next-1)
		}
		break
	}
	if err := pass(s.next); err != nil {
		return err
	}
	si.Used = s.end
	if s.missingFooter {
		si.Used = end
		if !fresh && len(in.info.Damage) == before {
			in.damage(s.path, s.size-sectorSize, "the footer is missing though a later segment exists")
		}
	}
	si.Next = s.next
	return nil
}
