package link

import (
	"context"
	"testing"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/storage/metadb"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

type versionedStates struct {
	*linktest.States
	format byte
}

func (s *versionedStates) PutVersion(key string, value []byte, format byte) error {
	if key == "xxh64" {
		s.format = format
	}
	return s.Put(key, value)
}

// xxh64Targets offer that hash.
type xxh64Targets struct{ transfer.Targets }

type xxh64Target struct{ transfer.Target }

func (ts xxh64Targets) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	t, err := ts.Targets.Open(ctx, id, o)
	return xxh64Target{t}, err
}

func (t xxh64Target) Position() (frame.Position, bool) {
	p, known := t.Target.Position()
	p.XXH64, p.Others = true, []frame.OtherStream{} // the flags follow that list
	return p, known
}

func TestUnacknowledgedBatchesKeepTheFormatThroughARepair(t *testing.T) {
	for _, fate := range []string{"offline", "repaired", "deleted"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.prepareHub(t, func(o *HubOptions) { o.Targets = xxh64Targets{o.Targets} })
			r.targets.Delay = 5 * time.Second
			states := &versionedStates{States: r.states}
			r.stream.Add([]byte("sale"))
			e := r.edge(t, r.url(), func(o *EdgeOptions) { o.States = states })
			time.Sleep(time.Second)
			r.hub.Close()
			if fate != "deleted" {
				r.sources.Repair("READINGS")
			}
			r.sources.Set("READINGS", nil)
			time.Sleep(time.Minute)
			if fate == "repaired" {
				r.sources.Set("READINGS", r.stream)
				time.Sleep(time.Minute)
			}
			e.Close()
			if raised := states.format == metadb.VersionChain; raised == (fate == "deleted") {
				t.Errorf("the stream is %s, and the store has format %d", fate, states.format)
			}
		})
	}
}
