package imports

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// A batch ends within an atomic batch only if that alone is too large.
func TestBatchesKeepAtomicBatchesWhole(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{AllowAtomicPublish: true})
		for i := range 6 {
			m := &nats.Msg{Subject: "s.a", Data: make([]byte, 900), Header: nats.Header{"Nats-Batch-Id": {fmt.Sprint(i / 3)}, "Nats-Batch-Sequence": {fmt.Sprint(i%3 + 1)}}}
			if i%3 == 2 {
				m.Header.Set("Nats-Batch-Commit", "1")
			}
			must(r.hub.nc.RequestMsg(m, time.Second))
		}
		st, _ := r.hub.engine.StreamOf(accounts.Global, "S")
		check(st.View(func(store storage.Store, lock sync.Locker) error {
			for size, want := range map[int]uint64{1500: 2, 2500: 3, 4500: 3, 5500: 6} {
				c := must(readChanges(store, lock, &query{size: size, most: size}))
				equal(t, fmt.Sprint("messages and position at ", size), [2]uint64{uint64(len(c.msgs)), c.through}, [2]uint64{want, want})
			}
			return nil
		}))
	})
}
