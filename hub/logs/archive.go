package logs

import (
	"errors"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/sync/logs"
)

// What the hub keeps of one edge. Crashes have their own room, so that warnings cannot displace them.
const (
	maxAge      = 30 * 24 * time.Hour
	maxWarnings = 256 << 10 // bytes
	maxCrashes  = 64 << 10
	// limitPeriod is shorter than the edge's day, because batches take varying times to arrive.
	limitPeriod = 23 * time.Hour
)

var errDailyLimit = errors.New("the edge has sent more warnings than a day allows")

// Batch is what an edge has sent in one request.
type Batch struct {
	Received time.Time       `json:"received"`
	Bytes    int             `json:"bytes"` // its cost on the link
	Lines    []fleet.LogLine `json:"lines"`
	Device   string          `json:"device,omitempty"` // the sender's key
	Lost     bool            `json:"lost,omitempty"`   // it has no lines, and stands for a damaged file
}

// level returns the highest level of the lines.
func (b *Batch) level() string {
	for _, level := range []string{fleet.LevelCrash, "ERROR"} {
		if slices.ContainsFunc(b.Lines, func(l fleet.LogLine) bool { return l.Level == level }) {
			return level
		}
	}
	return "WARN"
}

// archive holds an edge's batches, oldest first.
type archive []Batch

// add returns the archive with another batch, unless that exceeds the daily limit. Each device and level
// has its own, because an edge restarts its count after a replacement or a restore.
func (a archive) add(b Batch) (archive, error) {
	spent := b.Bytes
	for _, old := range a {
		if old.Device == b.Device && old.level() == b.level() && b.Received.Sub(old.Received).Abs() < limitPeriod {
			spent += old.Bytes
		}
	}
	if spent > logs.MaxDaily {
		return a, errDailyLimit
	}
	return append(a, b).prune(b.Received), nil
}

// prune returns the batches that are within the limits of age and size.
func (a archive) prune(now time.Time) (kept archive) {
	warnings, crashes := maxWarnings, maxCrashes
	for _, b := range slices.Backward(a) {
		room := &warnings
		if b.level() == fleet.LevelCrash {
			room = &crashes
		}
		*room -= b.Bytes
		if *room >= 0 && now.Sub(b.Received) < maxAge {
			kept = append(kept, b)
		}
	}
	slices.Reverse(kept)
	return kept
}

// from returns the batches that a device has sent.
func (a archive) from(device string) archive {
	return slices.DeleteFunc(slices.Clone(a), func(b Batch) bool { return b.Device != device })
}

// devices returns the senders of the batches.
func (a archive) devices() (list []string) {
	for _, b := range a {
		if b.Device != "" && !slices.Contains(list, b.Device) {
			list = append(list, b.Device)
		}
	}
	return list
}

// crashes sums up the last day of the version that has crashed last. It returns nil without a crash.
func (a archive) crashes() (c *fleet.Crashes) {
	seen := map[int64]bool{} // the edge may have sent a line twice
	for _, b := range slices.Backward(a) {
		for _, l := range slices.Backward(b.Lines) {
			if l.Level != fleet.LevelCrash || seen[l.Time.UnixMilli()] {
				continue
			}
			seen[l.Time.UnixMilli()] = true
			version := logs.CrashedVersion(l)
			if c == nil {
				c = &fleet.Crashes{Version: escape.Line(version), Last: fleet.Second(b.Received)}
			}
			if version == c.Version && c.Last.Sub(b.Received) < 24*time.Hour {
				c.Count += 1 + max(l.Repeats, 0)
			}
		}
	}
	return c
}

// merge returns each line of the batches once, in the order of arrival, and marks the gaps. An edge's
// numbers begin again after a replacement or a restore, so the time is part of a line's identity.
func merge(batches []Batch) []fleet.LogLine {
	type identity struct {
		seq  uint64
		time int64
	}
	slices.SortStableFunc(batches, func(a, b Batch) int { return a.Received.Compare(b.Received) })
	lines, seen := []fleet.LogLine{}, map[identity]bool{}
	var numbers []uint64
	for _, b := range batches {
		for _, l := range b.Lines {
			if id := (identity{l.Seq, l.Time.UnixMilli()}); !seen[id] {
				seen[id] = true
				lines, numbers = append(lines, l), append(numbers, l.Seq)
			}
		}
	}
	slices.Sort(numbers)
	for i := 1; i < len(lines); i++ {
		if l := &lines[i]; l.Seq > lines[i-1].Seq { // a skipped number may have come later
			at, _ := slices.BinarySearch(numbers, l.Seq)
			l.Missing += l.Seq - numbers[at-1] - 1
		}
	}
	return lines
}
