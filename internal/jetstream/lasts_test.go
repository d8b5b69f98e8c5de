package jetstream

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/bubble"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// interruptedSearch is a store that calls a function in the middle of its next search of subjects,
// or before its next count returns.
type interruptedSearch struct {
	*msgstore.Store
	meanwhile *atomic.Pointer[func()]
}

func (s interruptedSearch) Subjects(pattern string, fn func(string, storage.SubjectState) bool) {
	s.Store.Subjects(pattern, func(subject string, st storage.SubjectState) bool {
		if f := s.meanwhile.Swap(nil); f != nil {
			(*f)()
		}
		return fn(subject, st)
	})
}

func (s interruptedSearch) Count(ctx context.Context, filter storage.Filter, seq uint64) func() (uint64, bool) {
	finish := s.Store.Count(ctx, filter, seq)
	if f := s.meanwhile.Swap(nil); f != nil {
		(*f)()
	}
	return finish
}

// A stream stores and removes messages while a new consumer is still searching the stream's many
// subjects. The consumer gets the right messages, and its pending count is exact.
func TestPublishingBesideNewConsumer(t *testing.T) {
	const keys = 4200
	const all, lasts, bySeq = jetstream.DeliverAllPolicy, jetstream.DeliverLastPerSubjectPolicy, jetstream.DeliverByStartSequencePolicy
	for name, tc := range map[string]struct {
		cfg     jetstream.ConsumerConfig
		purgeTo uint64
		from    uint64
		missing []uint64
	}{
		"watcher":         {cfg: jetstream.ConsumerConfig{DeliverPolicy: lasts, MemoryStorage: true}, from: 1, missing: []uint64{2, 4000}},
		"watcher on disk": {cfg: jetstream.ConsumerConfig{DeliverPolicy: lasts}, from: 1, missing: []uint64{2, 4000}},
		"all":             {cfg: jetstream.ConsumerConfig{DeliverPolicy: all}, from: 1, missing: []uint64{2}},
		"from a sequence": {cfg: jetstream.ConsumerConfig{DeliverPolicy: bySeq, OptStartSeq: 100}, from: 100},
		"beside a purge":  {cfg: jetstream.ConsumerConfig{DeliverPolicy: all, MemoryStorage: true}, purgeTo: 50, from: 50},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var meanwhile atomic.Pointer[func()]
				n := startInProcess(t, t.TempDir(), func(o *Options) {
					o.openStore = func(dir string, so msgstore.Options) (filestore.Backing, error) {
						s, err := msgstore.Open(dir, so)
						return interruptedSearch{s, &meanwhile}, err
					}
				})
				ctx := testContext(t)
				nc, js := n.connect()
				s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"k.*"}, MaxMsgsPerSubject: 5})
				for i := 1; i < keys; i++ {
					if err := nc.Publish(fmt.Sprint("k.", i), nil); err != nil {
						t.Fatal(err)
					}
				}
				must(js.Publish(ctx, fmt.Sprint("k.", keys), nil))
				change := func() { // this runs in the middle of the search, which has passed k.1 and k.2 but has not reached k.4000
					for _, subject := range []string{"k.1", "k.4000", "k.new"} {
						must(js.Publish(ctx, subject, nil))
					}
					err := s.DeleteMsg(ctx, 2)
					if err == nil && tc.purgeTo > 0 {
						err = s.Purge(ctx, jetstream.WithPurgeSequence(tc.purgeTo))
					}
					if err != nil {
						t.Error(err)
					}
				}
				meanwhile.Store(&change)
				tc.cfg.FilterSubject, tc.cfg.AckPolicy = "k.*", jetstream.AckNonePolicy
				c := must(s.CreateConsumer(ctx, tc.cfg))
				var got, want []uint64
				for seq := tc.from; seq <= keys+3; seq++ {
					if !slices.Contains(tc.missing, seq) {
						want = append(want, seq)
					}
				}
				for m := range must(c.FetchNoWait(2 * keys)).Messages() {
					got = append(got, must(m.Metadata()).Sequence.Stream)
				}
				if pending := c.CachedInfo().NumPending; !slices.Equal(got, want) || pending != uint64(len(want)) {
					t.Errorf("%d messages were pending and %d came, want %d", pending, len(got), len(want))
				}
			})
		})
	}
}
