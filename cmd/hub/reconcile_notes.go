package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/internal/base/escape"
	"petiole/internal/fleet/completeness"
)

// note names a time in which the answer may omit messages, because no export was due for them. A zero time is an open end.
type note struct {
	Name  string    `json:"name"` // as in [periodRow]
	Edge  string    `json:"edge"`
	Kind  noteKind  `json:"kind"`
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

type noteKind string

const (
	beganToExport    noteKind = "began_to_export"
	notStored        noteKind = "not_stored"
	dropped          noteKind = "dropped"
	noLongerExported noteKind = "no_longer_exported"
)

// notes returns a block's notes. Those of removed exports come last, the latest first.
func (v *periodView) notes(b *completeness.Block) []note {
	var list, removed []note
	for i := range b.Shops {
		s := &b.Shops[i]
		newNote := func(kind noteKind, since, until time.Time) note {
			return note{rowName(b), s.Edge, kind, since.In(v.zone), until.In(v.zone)}
		}
		if s.Started.After(v.Since) && v.Contains(s.Started) {
			list = append(list, newNote(beganToExport, time.Time{}, s.Started))
		}
		if !s.Undue.Until.IsZero() {
			list = append(list, newNote(notStored, s.Undue.Since, s.Undue.Until))
		}
		if !s.Drops.Until.IsZero() {
			list = append(list, newNote(dropped, s.Drops.Since, s.Drops.Until))
		}
		if n := len(s.Periods); s.Unexported && n > 0 && s.Periods[n-1].Cause == completeness.Ended {
			removed = append(removed, newNote(noLongerExported, s.Periods[n-1].Since, time.Time{}))
		}
	}
	slices.SortStableFunc(removed, func(a, b note) int { return b.Since.Compare(a.Since) })
	return append(list, removed...)
}

// writeNotes prints one line for each kind of note that a block has.
func (v *periodView) writeNotes(out io.Writer, b *completeness.Block) {
	notes := v.notes(b)
	write := func(kind noteKind, format string, when func(note) string) {
		var names []string
		for _, n := range notes {
			if n.Kind == kind {
				names = append(names, n.Edge+" "+when(n))
			}
		}
		if len(names) > 0 {
			fmt.Fprintf(out, format+"\n", escape.Line(change.Names(names)))
		}
	}
	write(beganToExport, "began to export: %s. The answer omits what was not stored before.",
		func(n note) string { return "at " + v.short(n.Until) })
	span := func(n note) string { return "from " + v.short(n.Since) + " to " + v.short(n.Until) }
	write(notStored, "not stored: %s. The answer omits these acknowledged messages, whose export was due only later.", span)
	write(dropped, "dropped: %s. MQTT messages were acknowledged, but denied or too large. The answer omits those outside every export: `edge status` there names the topics.", span)
	write(noLongerExported, "no longer exported: %s. The answer omits later messages. If that is a mistake, put the export back.",
		func(n note) string { return "since " + v.short(n.Since) })
}
