package fleet

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// Profile is what the hub's operator has said about an edge. It belongs to the name, so it outlasts the device.
type Profile struct {
	Label string `json:"label,omitempty"` // lists show it beside the name
	// Paused says that silence and lag raise no alarm. The pause begins at From and ends at Until, unless those
	// are zero. [Profile.At] sets Paused once a later From has come.
	Paused bool      `json:"paused,omitempty"`
	From   time.Time `json:"paused_from,omitzero"`
	Until  time.Time `json:"paused_until,omitzero"`
	// Signed is zero unless the pause closes the time in which the edge is away.
	Signed SignOff `json:"pause_closes,omitzero"`
	// Pattern has given the pause. It is empty if the edge was named, or the hub was older than 0.8.
	Pattern string `json:"pause_pattern,omitempty"`
}

// SignOff says who has signed a pause, when and why.
type SignOff struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	Reason string    `json:"reason"`
}

// At returns the profile at a time, without a pause that has ended.
func (p Profile) At(now time.Time) Profile {
	if p.ended(now) {
		return Profile{Label: p.Label}
	}
	if !p.From.IsZero() {
		p.Paused = !now.Before(p.From)
	}
	return p
}

func (p Profile) ended(now time.Time) bool { return !p.Until.IsZero() && !now.Before(p.Until) }

// Start returns when a signed pause begins.
func (p Profile) Start() time.Time { return Later(p.From, p.Signed.At) }

// Covers reports whether p's pause does all that o's would still do. Neither may have ended.
func (p Profile) Covers(o Profile, now time.Time) bool {
	if !o.Paused && o.From.IsZero() {
		return true
	}
	begins := p.Paused || (!p.From.IsZero() && !p.From.After(Later(o.From, now)))
	lasts := p.Until.IsZero() || (!o.Until.IsZero() && !p.Until.Before(o.Until))
	signs := p.Signed.Reason != "" || o.Signed.Reason == ""
	return begins && lasts && signs
}

// PauseText returns "paused" with the times of the pause, or "".
func (p Profile) PauseText() string {
	const layout = "2006-01-02 15:04"
	text := "paused"
	switch {
	case p.Paused:
	case p.From.IsZero():
		return ""
	default:
		text = "to be paused from " + p.From.Format(layout)
	}
	if !p.Until.IsZero() {
		text += " until " + p.Until.Format(layout)
	}
	return text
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
	case e.hasBacklog():
		return ""
	}
	expected := slices.Collect(maps.Values(e.Expect))
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Expect.Within > 0 && !x.Retired {
			expected = append(expected, x.Expect)
		}
	}
	rests := e.Hours != nil && e.Hours.InClosedHours
	applies := func(x plan.Expect) bool { return !(rests && x.Open) && x.Applies(r.localTime(e)) }
	switch {
	case slices.ContainsFunc(expected, applies):
	case rests && e.Hours.ShutUntil.IsZero():
		return "Nothing to do: it was switched off just before its closing time."
	case rests:
		return "Nothing to do: it is " + e.Hours.Text() + "."
	case e.Stopped && len(expected) > 0:
		return "Nothing to do: it was switched off, and its hours have not begun."
	}
	return ""
}
