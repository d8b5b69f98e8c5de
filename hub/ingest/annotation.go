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

// maxPrefix is the maximum length of an export's subject prefix, in bytes.
const maxPrefix = 255

// annotationOf returns the subject prefix and origin headers that the edge requests for an export's
// messages when it opens the export.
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

// addOrigin turns the origin headers on if the stream needs them.
func (t *target) addOrigin(k *command.Annotation) {
	if k.Edge == "" && t.targets.o.Engine.NeedsOrigin(t.req.Account, t.req.To) {
		k.Edge, k.Stream = headerValue(cmp.Or(t.req.Name, t.req.Edge)), headerValue(t.req.From)
	}
}

// headerValue sanitizes a string from an edge for use as a header value.
func headerValue(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '_'
		}
		return r
	}, s)
	return strings.TrimSpace(s[:min(len(s), frame.MaxName)])
}
