package auth

import (
	"slices"
	"strings"

	"petiole/internal/fleet/plan"
)

// Only a right that names a stream without a wildcard reaches it in another cluster. A wildcard was granted
// with the streams of the edge's own cluster in mind.

// NamesExport reports whether the edge's rights or its plan name a stream that it may write.
func (id *Identity) NamesExport(stream string) bool {
	if id.MayWriteByName(stream) {
		return true
	}
	g := id.Grant()
	return g != nil && slices.ContainsFunc(g.exports, func(x plan.Export) bool { return x.To == stream })
}

// NamesImport reports whether the edge's rights name a stream that it may read. Only a JWT can have a
// wildcard there.
func (id *Identity) NamesImport(stream string) bool {
	r := id.Rights()
	creates := func(allowed string) bool { return strings.HasPrefix(allowed, "$JS.API.CONSUMER.CREATE."+stream+".") }
	return slices.ContainsFunc(r.Read, func(i plan.Import) bool { return i.Stream == stream }) ||
		r.ReadByPublish && slices.ContainsFunc(r.Publish.Allow, creates)
}
