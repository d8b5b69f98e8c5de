package imports

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
)

// Export says where the link sends the messages of a stream.
type Export struct{ Account, Stream, To, Prefix string }

const (
	// maxMirrorChain bounds the mirrors that Circles follows at each end.
	maxMirrorChain = 8
	// maxRounds is how often a message must pass a mirror's transforms to prove a circle.
	maxRounds = 16
)

// Circles reports whether an export takes the messages of the mirror cfg to the hub's stream that it copies, on
// subjects that it copies again. Mirrors at both ends and an import may lie in between.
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
		if !selectsAgain(src, annotation) {
			return false
		}
		if src.External != nil {
			target := cmp.Or(x.To, x.Stream)
			return e.hubCopies(src.Name, target) && e.isHub(e.o.Engine.BrokerAccount(account), src.External.APIPrefix)
		}
		st, ok := e.o.Engine.StreamOf(account, src.Name)
		if !ok {
			return false
		}
		cfg := st.SharedConfig()
		src = cfg.Mirror
		if cfg.RenamedImport() {
			src = new(*src)
			src.Name = cfg.NameAtHub()
		}
	}
	return false
}

// selectsAgain reports whether src keeps selecting a message that it has copied and that an export has sent.
func selectsAgain(src *api.StreamSource, annotation command.Annotation) bool {
	filters := src.Filters()
	if len(filters) == 0 {
		return true
	}
	sent := func(subj string) string { return annotation.Apply(&command.IngestMsg{Subject: subj}).Subject }
	renames := func(t api.SubjectTransform) bool { return t.Destination != "" }
	if !slices.ContainsFunc(src.SubjectTransforms, renames) {
		return slices.ContainsFunc(filters, func(f string) bool {
			return subject.AnyOverlap([]string{sent(f)}, filters)
		})
	}
	return slices.ContainsFunc(filters, func(f string) bool {
		subj := strings.NewReplacer("*", "any", ">", "any").Replace(f) // follow one message
		for range maxRounds {
			i := slices.IndexFunc(src.SubjectTransforms, func(t api.SubjectTransform) bool { return subject.Matches(t.Source, subj) })
			if i < 0 {
				return false
			}
			t := src.SubjectTransforms[i]
			if mapping, err := stream.NewTransform(t.Source, t.Destination); t.Destination != "" && err == nil {
				subj, _ = mapping.Apply(subj)
			}
			subj = sent(subj)
		}
		return true
	})
}

// hubCopies reports whether the hub's stream name is the stream target, or a mirror of all of it.
func (e *Edge) hubCopies(name, target string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return name == target || slices.Contains(e.mirrored[name], api.ShortHash(target))
}

// noteMirrored keeps [grant.Mirrors] of the hub's stream name.
func (e *Edge) noteMirrored(name string, hashes []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.mirrored, name)
	if len(hashes) > 0 {
		e.mirrored[name] = hashes[:min(len(hashes), maxMirrorChain)]
	}
}

// mirrors returns the value of [grant.Mirrors]. In a cluster it ends at the first stream that this node lacks.
func (s *sender) mirrors() (hashes []string) {
	for src := s.granted.Mirror; src != nil && len(hashes) < maxMirrorChain; {
		unchanged := src.FilterSubject == "" && len(src.SubjectTransforms) == 0
		if src.External != nil || !unchanged {
			break
		}
		hashes = append(hashes, api.ShortHash(src.Name))
		st, ok := s.hub.o.Engine.StreamOf(s.req.Account, src.Name)
		if !ok {
			break
		}
		src = st.SharedConfig().Mirror
	}
	return hashes
}
