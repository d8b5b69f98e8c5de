package imports

import (
	"fmt"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
)

// Neither refused nor working sources keep an import out.
func TestImportsComeBeforeSources(t *testing.T) {
	for _, origin := range []string{"REFUSED", "S"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.stream(natsjs.StreamConfig{})
			cfg := natsjs.StreamConfig{Name: "ALL"}
			for i := range maxFeeds {
				cfg.Sources = append(cfg.Sources, &natsjs.StreamSource{Name: origin, Domain: "hub", FilterSubject: fmt.Sprint("s.", i)})
			}
			must(r.edge.js.CreateStream(r.ctx, cfg))
			r.connect()
			time.Sleep(time.Second)
			r.imports("S")
			r.await(Current, "")
		})
	}
}

// A new import with keys appears only when it is whole, and an export's stream does not keep it out.
func TestNewImportWithKeys(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{MaxMsgsPerSubject: 1})
		r.fill("s.%d", 1, 40)
		must(r.edge.engine.EnsureStream(api.StreamConfig{Name: "EXPORT_S", Subjects: []string{"s.>"}, Metadata: map[string]string{api.MetaExport: "S"}}))
		r.stored = func(*edgeFeed) {
			if n := len(r.edge.messages("S")); n != 0 && n != 40 {
				t.Errorf("clients see %d keys", n)
			}
		}
		r.imports("S")
		r.connect()
		r.await(Current, "")
	})
}
