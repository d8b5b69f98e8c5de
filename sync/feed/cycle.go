package feed

import (
	"cmp"
	"slices"

	"petiole/internal/access/accounts"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/subject"
)

// Export says where the link sends the messages of a stream.
type Export struct{ Account, Stream, To, Prefix string }

// maxMirrorChain bounds the local mirrors that Circles follows.
const maxMirrorChain = 8

// Circles reports whether an export takes the messages of the mirror cfg to the hub's stream that it copies, on
// subjects that it copies again. Local mirrors and an import may lie in between.
func (e *Edge) Circles(account string, cfg *api.StreamConfig) bool {
	return slices.ContainsFunc(e.o.Exports, func(x Export) bool {
		return x.Stream == cfg.Name && cmp.Or(x.Account, accounts.Global) == account && e.returns(account, cfg.Mirror, x)
	})
}

// returns reports whether src brings back the messages that x has sent.
func (e *Edge) returns(account string, src *api.StreamSource, x Export) bool {
	annotation := command.Annotation{Prefix: x.Prefix}
	for range maxMirrorChain {
		if src == nil {
			return false
		}
		filters := src.Filters()
		renames := slices.ContainsFunc(src.SubjectTransforms, func(t api.SubjectTransform) bool { return t.Destination != "" })
		selectsAgain := func(filter string) bool {
			return subject.AnyOverlap([]string{annotation.Apply(&command.IngestMsg{Subject: filter}).Subject}, filters)
		}
		if len(filters) > 0 && (renames || !slices.ContainsFunc(filters, selectsAgain)) {
			return false
		}
		if src.External != nil {
			return src.Name == cmp.Or(x.To, x.Stream) && e.isHub(e.o.Engine.BrokerAccount(account), src.External.APIPrefix)
		}
		st, ok := e.o.Engine.StreamOf(account, src.Name)
		if !ok {
			return false
		}
		src = st.SharedConfig().Mirror
	}
	return false
}
