package ingest

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"petiole/internal/jetstream/command"
	"petiole/internal/subject"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// maxPrefix bounds what goes before subjects, in octets.
const maxPrefix = 255

// annotationOf returns what is added to the messages of an export, as its edge wants it.
func annotationOf(id *auth.Identity, o *frame.Offer) (k command.Annotation, err error) {
	if o.Prefix != "" && (len(o.Prefix) > maxPrefix || !subject.ValidLiteral(o.Prefix)) {
		return k, &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf("prefix %q cannot begin a subject: change it in the export", o.Prefix)}
	}
	k.Prefix = o.Prefix
	if o.Origin {
		k.Edge, k.Stream = headerValue(cmp.Or(id.Name, id.EdgeID)), headerValue(o.Stream)
	}
	return k, nil
}

// headerValue makes what an edge says fit for a headerValue of a header.
func headerValue(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '_'
		}
		return r
	}, s)
	return strings.TrimSpace(s[:min(len(s), frame.MaxName)])
}

// edgeWithSameName returns another edge with the name of t's that fills the same stream; empty if there is
// none. The caller holds mu.
func (s *Sink) edgeWithSameName(t *target) string {
	for edge, targets := range s.open {
		for x := range targets {
			if edge != t.req.Edge && x.stream == t.stream && x.req.Name == t.req.Name && x.req.Name != "" {
				return edge
			}
		}
	}
	return ""
}
