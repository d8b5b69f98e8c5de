package tracker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// Outline is what an import depends on in a stream of the hub.
type Outline struct {
	Account  string    `json:"account,omitempty"`
	Name     string    `json:"name"`
	Created  time.Time `json:"created"`
	Subjects []string  `json:"subjects,omitempty"`
	Memory   bool      `json:"memory,omitempty"`
	Stale    string    `json:"stale,omitempty"` // see [fleet.Import.Stale]
	// Trimmed says that the stream's limits may have removed the last message of a subject.
	Trimmed bool `json:"trimmed,omitempty"`
}

// Trimmed returns [Outline.Trimmed]. st is nil if this node has only the configuration.
func Trimmed(cfg *api.StreamConfig, st *jetstream.Stream) bool {
	limited := cfg.MaxAge > 0 || cfg.Discard != api.DiscardNew && (cfg.MaxMsgs > 0 || cfg.MaxBytes > 0)
	return limited && (st == nil || st.State().First > max(cfg.FirstSeq, 1))
}

// Outlines describes the given streams. It omits those that the engine does not lead.
func Outlines(e *jetstream.Engine, streams []fleet.Stream) (led []Outline) {
	for _, s := range streams {
		st, ok := e.StreamOf(cmp.Or(s.Account, accounts.Global), s.Name)
		if !ok || !st.Leading() {
			continue
		}
		cfg := st.SharedConfig()
		o := Outline{
			Account: s.Account, Name: s.Name, Created: st.Created(), Subjects: cfg.Subjects,
			Memory: cfg.Storage == api.MemoryStorage, Trimmed: Trimmed(cfg, st),
		}
		for _, c := range st.Copies() {
			if c.Error != nil {
				o.Stale = escape.Line(fmt.Sprintf("the hub's stream does not copy %s: %s", c.Label(), c.Error.Description))
				break
			}
		}
		led = append(led, o)
	}
	return led
}

// MarkStale sets [fleet.Import.Stale] in the imports of the edges. outlines is like [Outlines].
func MarkStale(edges []fleet.Edge, outlines func([]fleet.Stream) []Outline) {
	stale := map[fleet.Stream]string{}
	for i := range edges {
		for _, im := range edges[i].Imports {
			stale[streamKey(edges[i].Account, im.Stream)] = ""
		}
	}
	if len(stale) == 0 {
		return
	}
	for _, o := range outlines(slices.Collect(maps.Keys(stale))) {
		stale[streamKey(o.Account, o.Name)] = o.Stale
	}
	for i := range edges {
		e := &edges[i]
		for j := range e.Imports {
			if cause := stale[streamKey(e.Account, e.Imports[j].Stream)]; cause != "" {
				e.Imports = slices.Clone(e.Imports) // the tracker shares the slice
				e.Imports[j].Stale = cause
			}
		}
	}
}
