package fleet

import (
	"cmp"
	"time"

	"petiole/internal/base/health"
)

// LogRequest asks a hub for an edge's log.
type LogRequest struct {
	Edge  string `json:"edge"`
	Kept  bool   `json:"kept,omitempty"`  // the warnings and crashes that the hub keeps, in place of the edge's recent lines
	Lines int    `json:"lines,omitempty"` // how many of the newest lines; 0: the default
}

// Log is a part of an edge's log, oldest line first. Its text is untrusted.
type Log struct {
	Edge  string    `json:"edge"`
	Lines []LogLine `json:"lines"`
	Notes []string  `json:"notes,omitempty"` // why lines may be missing
}

// LevelCrash is the level of a crash, whose text has many lines.
const LevelCrash = "CRASH"

// LogLine is a line of an edge's log, as the edge lets its hub see it.
type LogLine struct {
	Seq     uint64    `json:"seq"`
	Time    time.Time `json:"time"`  // by the edge's clock
	Level   string    `json:"level"` // INFO, WARN, ERROR or [LevelCrash]
	Text    string    `json:"text"`
	Repeats int       `json:"repeats,omitempty"` // later lines with the same message that this one stands for
	Missing uint64    `json:"missing,omitempty"` // lines before this one that the hub lacks
}

// Crashes sums up the crashes in the log that a hub keeps of an edge.
type Crashes struct {
	Version string    `json:"version"` // the one that has crashed last
	Last    time.Time `json:"last"`    // when the hub learned of that crash
	Count   int       `json:"count"`   // of that version, in the day before Last
}

// Later returns the sum that is more up to date. Either may be nil.
func (c *Crashes) Later(other *Crashes) *Crashes {
	if c == nil || other != nil && cmp.Or(other.Last.Compare(c.Last), cmp.Compare(other.Count, c.Count)) > 0 {
		return other
	}
	return c
}

// RecentCrashes returns the number of crashes that need attention. They do for a day, unless another
// version runs.
func (e *Edge) RecentCrashes(now time.Time) int {
	if c := e.Crashes; c != nil && c.Version == e.Version && now.Sub(c.Last) < health.Day {
		return c.Count
	}
	return 0
}

func (e *Edge) crashConditions(now time.Time) (list health.List) {
	if n := uint64(e.RecentCrashes(now)); n > 0 {
		list.Add(health.Crashed.New("Read its log with `hub edges logs NAME --kept`: it has reported %s within a day.", Plural(n, "crash", "crashes")).Occurred(n, e.Crashes.Last))
	}
	return list
}
