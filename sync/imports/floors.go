package imports

import (
	"context"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// Predecessors knows the computers that an edge has replaced.
type Predecessors interface {
	// Floors returns how far their consumers of an import had come, or the zero value. It may block.
	Floors(ctx context.Context, id *auth.Identity, stream, filter string) fleet.Handover
}

const (
	// floorsEvery is how often the hub looks whether the programs of an old computer have gone on.
	floorsEvery = 10 * time.Second
	// floorsSettle is the silence of that computer after which it no longer looks.
	floorsSettle = time.Hour
)

var errFloors = &frame.Error{Code: frame.CodeMoved, Text: "the consumers of the former computer have gone on"}

// inheritFloors adds the floors of a former computer to a request. It ends the feed when they change, as they do
// during a collection, so that the next grant has the new ones.
func (e *hubSession) inheritFloors(ctx context.Context, f *hubFeed) {
	if e.former == nil || f.req.Succeeded == 0 || f.req.Orders || len(f.req.Filters) != 1 {
		return
	}
	stream, filter := f.req.Stream, f.req.Filters[0]
	sent := e.former.Floors(ctx, e.id, stream, filter)
	f.req.Former = sent
	e.s.Go(func() error {
		for h := sent; time.Since(h.Seen) < floorsSettle && retry.Sleep(ctx, floorsEvery); {
			if h = e.former.Floors(ctx, e.id, stream, filter); !slices.Equal(h.Floors, sent.Floors) {
				f.end(errFloors)
			}
		}
		return nil
	})
}
