package report

import (
	"bytes"
	"encoding/json"
	"slices"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// The periods of a site's [fleet.Basis] rarely change, and may not fit one document. So both ends keep a list for each
// stream of the hub. Documents change single entries, and a watermark says how many entries are its own.

// aboutPeriod is the number of those documents.
const aboutPeriod = -4

// These bound the entries of one watermark, and of all lists of a connection. A watermark that needs more is void.
const maxEntries, maxPeriods = 128, 4096

// periodEntry sets an entry of a list, or appends one.
type periodEntry struct {
	List   int             `json:"list"` // the number of the first export to the stream
	Index  int             `json:"index"`
	Period json.RawMessage `json:"period"`
}

// periodLists has the lists of one connection.
type periodLists struct {
	byExport map[int][]json.RawMessage
	entries  int
}

// set ignores an entry that does not fit.
func (l *periodLists) set(e *periodEntry) {
	if e == nil || e.List < 1 || e.List > frame.MaxOffers {
		return
	}
	switch list := l.byExport[e.List]; {
	case e.Index >= 0 && e.Index < len(list):
		list[e.Index] = e.Period
	case e.Index == len(list) && l.entries < maxPeriods:
		if l.byExport == nil {
			l.byExport = map[int][]json.RawMessage{}
		}
		l.byExport[e.List] = append(list, e.Period)
		l.entries++
	}
}

// detach takes the periods out of a site's watermark. It returns the documents that must precede that.
func (l *periodLists) detach(m *watermarks, list int) (changes []*document) {
	if m.Basis == nil {
		return nil
	}
	basis := *m.Basis
	for i, p := range basis.Periods {
		if sent := l.byExport[list]; i >= len(sent) || !bytes.Equal(sent[i], p) {
			e := &periodEntry{list, i, p}
			l.set(e)
			changes = append(changes, &document{Export: aboutPeriod, Entry: e})
		}
	}
	m.Basis, m.List, m.Entries = &basis, list, len(basis.Periods)
	basis.Periods, basis.Delay = nil, display.Shorten(basis.Delay, 2*maxName)
	return changes
}

// attach undoes detach at the hub.
func (l *periodLists) attach(m *watermarks) {
	switch list := l.byExport[m.List]; {
	case m.Basis == nil:
	case m.Entries < 0 || m.Entries > min(len(list), maxEntries):
		m.Basis = &fleet.Basis{Void: true, Delay: "the site has too many periods to report: run `hub reconcile` there"}
	default:
		m.Basis.Periods, m.Basis.Delay = slices.Clone(list[:m.Entries]), display.Printable(m.Basis.Delay)
	}
}
