package ingest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/command"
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

// sender is an edge that fills a stream, by the name in its origin headers.
type sender struct{ account, stream, edge string }

// notePrefix records the prefix of a batch for [Targets.Prefixes].
func (t *target) notePrefix(k *command.Annotation) {
	const most = 4
	known := t.targets.Prefixes(t.req.Account, t.req.To, k.Edge)
	if k.Edge != "" && !slices.Contains(known, k.Prefix) {
		known = append(known[max(len(known)+1-most, 0):], k.Prefix)
		t.targets.prefixes.Store(sender{t.req.Account, t.req.To, k.Edge}, known)
	}
}

// Prefixes returns the latest prefixes under which this node has stored an edge's messages in a stream.
func (ts *Targets) Prefixes(account, stream, edge string) []string {
	known, _ := ts.prefixes.Load(sender{account, stream, edge})
	list, _ := known.([]string)
	return slices.Clip(list)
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
