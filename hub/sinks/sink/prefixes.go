package sink

import (
	"slices"
	"strings"

	"petiole/storage"
)

// The prefix is no part of a message's identity. But the keys of rows and records cover the whole subject, and tables
// have stored them. So the position lists the prefixes of each direct edge, and a table also looks for a message under
// the other ones. Only an edge whose prefix has changed costs that search.

// maxPrefixes is how many of an edge's latest prefixes a position keeps.
const maxPrefixes = 8

// notePrefixes adds an edge's present prefixes to its marks, and reports whether one is new.
func (w *writer) notePrefixes(edge string) (added bool) {
	if w.table == nil || w.o.Prefixes == nil {
		return false
	}
	for _, prefix := range w.o.Prefixes(edge) {
		e := w.exports.of(edge)
		if e != nil && !slices.Contains(e.Prefixes, prefix) {
			e.Prefixes = append(e.Prefixes[max(len(e.Prefixes)+1-maxPrefixes, 0):], prefix)
			added = true
		}
	}
	return added
}

// adoptPrefixes notes those of the edges that have marks without any, before a plan can change them.
func (w *writer) adoptPrefixes() {
	for edge, e := range w.exports.Edges {
		if len(e.Prefixes) == 0 && w.notePrefixes(edge) {
			w.exports.urgent = true
		}
	}
}

// followPrefixes notes those of a row's edge. The first ones can wait for the next save, because a later writer would
// adopt them. Otherwise each new edge would cost a save of the whole fleet's marks.
func (w *writer) followPrefixes(edge string) {
	known := w.exports.Edges[edge] != nil
	if w.notePrefixes(edge) && known {
		w.exports.urgent = true
	}
}

// identify sets what a table needs to recognize the rows' messages: [Row.Aliases] and [Row.ReusesIDs].
func (w *writer) identify(rows []Row) {
	noted := map[string]bool{}
	for i := range rows {
		r := &rows[i]
		if direct := r.Edge != "" && r.Edge == r.exporter; direct && !noted[r.Edge] {
			noted[r.Edge] = true
			w.followPrefixes(r.Edge)
		}
		r.Aliases = nil
		for _, m := range w.exports.renamed(r.Edge, &storage.Message{Subject: r.Subject, Header: r.header, Data: r.Payload}) {
			r.Aliases = append(r.Aliases, Alias{m.Subject, idOf(&m, new(originOf(m.Header)))})
		}
		if s := w.exports.Survey; s != nil {
			_, r.ReusesIDs = slices.BinarySearch(s.Reusers, r.Edge)
		}
	}
}

// renamed returns an edge's message under each of its other prefixes.
func (marks *exportPositions) renamed(edge string, m *storage.Message) (list []storage.Message) {
	e := marks.Edges[edge]
	if e == nil || len(e.Prefixes) < 2 {
		return nil
	}
	for _, own := range e.Prefixes {
		rest, has := strings.CutPrefix(m.Subject, withDot(own))
		for _, other := range e.Prefixes {
			if has && other != own {
				alias := *m
				alias.Subject = withDot(other) + rest
				list = append(list, alias)
			}
		}
	}
	return list
}

func withDot(prefix string) string {
	if prefix == "" {
		return ""
	}
	return prefix + "."
}
