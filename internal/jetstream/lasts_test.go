package jetstream

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/bubble"
	"petiole/internal/jetstream/filestore"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// interruptedSearch is a store that calls a function in the middle of its next search of subjects.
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

// A stream takes messages while a new watcher searches its many subjects. The watcher gets the
// latest message of each subject, and counts what it gets.
func TestPublishingBesideNewWatcher(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const keys = 4200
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
		change := func() { // the search has passed k.1 and k.2, and has not reached k.4000
			for _, subject := range []string{"k.1", "k.4000", "k.new"} {
				must(js.Publish(ctx, subject, nil))
			}
			if err := s.DeleteMsg(ctx, 2); err != nil {
				t.Error(err)
			}
		}
		meanwhile.Store(&change)
		c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{
			FilterSubject: "k.*", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true,
		}))
		var got, want []uint64
		for seq := uint64(1); seq <= keys+3; seq++ {
			if seq != 2 && seq != 4000 {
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
}
