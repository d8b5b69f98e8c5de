package fleet

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/health"
)

// Profile is what the hub's operator has said about an edge. It belongs to the name, so it outlasts the device.
type Profile struct {
	Label string `json:"label,omitempty"` // lists show it beside the name
	// Paused says that silence and lag raise no alarm. The pause ends at Until, unless that is zero.
	Paused bool      `json:"paused,omitempty"`
	Until  time.Time `json:"paused_until,omitzero"`
}

// At returns the profile without a pause that has ended.
func (p Profile) At(now time.Time) Profile {
	if !p.Until.IsZero() && !now.Before(p.Until) {
		p.Paused, p.Until = false, time.Time{}
	}
	return p
}

// PauseText returns "paused" with the end of the pause, or "".
func (p Profile) PauseText() string {
	switch {
	case !p.Paused:
		return ""
	case p.Until.IsZero():
		return "paused"
	}
	return "paused until " + p.Until.Format("2006-01-02 15:04")
}

// Title returns the edge's name with its label.
func (e *Edge) Title() string {
	if e.Label == "" {
		return e.Name
	}
	return e.Name + " (" + e.Label + ")"
}

// excused reports whether the edge's pause covers a condition.
func (e *Edge) excused(c health.Condition) bool {
	return e.Paused && slices.Contains([]health.Code{health.ExportQuiet, health.SourceQuiet, health.ImportBehind, health.ScheduleMissed}, c.Code)
}

// closure says why a hub need not hear from an edge that has no link, or returns "".
func (r *Report) closure(e *Edge) string {
	switch {
	case e.Online, e.Refused != "":
		return ""
	case e.Paused:
		return "Nothing to do: it is " + e.PauseText() + "."
	case !e.Stopped:
		return ""
	}
	expected := slices.Collect(maps.Values(e.Expect))
	for i := range e.Exports {
		switch x := &e.Exports[i]; {
		case x.Waiting > 0:
			return ""
		case x.Expect.Within > 0 && !x.Retired:
			expected = append(expected, x.Expect)
		}
	}
	if len(expected) == 0 || slices.ContainsFunc(expected, func(x plan.Expect) bool { return x.Applies(r.localTime(e)) }) {
		return ""
	}
	return "Nothing to do: it was switched off, and its hours have not begun."
}
