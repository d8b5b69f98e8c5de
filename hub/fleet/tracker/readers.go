package tracker

import (
	"slices"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
)

// Reader is one use of a hub's stream.
type Reader struct {
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream"`
	Text    string `json:"text"` // such as "the consumer billing"
	// Filters select its messages. It takes all if there are none.
	Filters []string `json:"filters,omitempty"`
}

// Readers lists what takes the messages of the given streams: durable consumers, `republish`, and copies. It knows
// only of the streams that the engine leads.
func Readers(e *jetstream.Engine, streams []fleet.Stream) (list []Reader) {
	wanted := map[fleet.Stream]bool{}
	for _, s := range streams {
		wanted[s] = true
	}
	for _, st := range e.Streams() {
		if !st.Leading() {
			continue
		}
		add := func(stream, text string, filters ...string) {
			if key := streamKey(st.Account(), stream); wanted[key] {
				if slices.Contains(filters, "") {
					filters = nil
				}
				list = append(list, Reader{key.Account, stream, text, filters})
			}
		}
		cfg := st.SharedConfig()
		for _, src := range append(slices.Clip(cfg.Sources), cfg.Mirror) {
			if src != nil && src.External == nil {
				add(src.Name, "the stream "+st.Name(), src.Filters()...)
			}
		}
		if cfg.RePublish != nil {
			add(st.Name(), "the subscribers of its republish", cfg.RePublish.Source)
		}
		if !wanted[streamKey(st.Account(), st.Name())] {
			continue
		}
		for _, c := range st.ConsumerInfos() {
			if c.Config.Durable != "" {
				add(st.Name(), "the consumer "+c.Name, c.Config.Filters()...)
			}
		}
	}
	return list
}
