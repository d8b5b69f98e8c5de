package deliver

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
)

// rig is a hub's stream that stores in.X as york.X, and a subscriber of york.>.
type rig struct {
	*testing.T
	o     Options
	js    nats.JetStreamContext
	heard chan *nats.Msg
}

func run(t *testing.T, cfg nats.StreamConfig, script func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		b, e := enginetest.Start(t, jetstream.Options{Dir: t.TempDir()})
		r := &rig{T: t, heard: make(chan *nats.Msg, 100)}
		r.o = Options{
			Broker: b, Engine: e, Now: time.Now, Log: slog.New(slog.DiscardHandler),
			Retained:    func() RetainedReader { return nil },
			RecordEvent: func(c health.Condition) { t.Errorf("an event: %s", c.Text) },
		}
		nc, err := nats.Connect("", nats.InProcessServer(b))
		r.must(err)
		defer nc.Close()
		r.js, err = nc.JetStream()
		r.must(err)
		cfg.Name, cfg.Subjects = "SALES", []string{"in.>"}
		cfg.SubjectTransform = &nats.SubjectTransformConfig{Source: "in.>", Destination: "york.>"}
		_, err = r.js.AddStream(&cfg)
		r.must(err)
		_, err = nc.ChanSubscribe("york.>", r.heard)
		r.must(err)
		script(r)
	})
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) start(subjects ...string) *Set {
	s := NewSet(r.o)
	s.Apply([]Spec{{
		Stream: accounts.StreamOf("", "SALES"), Subjects: subjects,
		Check:   func(*api.StreamConfig) error { return nil },
		Confine: func(header []byte) []byte { return header },
	}})
	return s
}

func (r *rig) store(names ...string) {
	r.Helper()
	for _, name := range names {
		_, err := r.js.Publish("in."+name, nil)
		r.must(err)
	}
}

func (r *rig) wantHeard(want ...string) {
	r.Helper()
	time.Sleep(time.Minute)
	synctest.Wait()
	var got []string
	for range len(r.heard) {
		got = append(got, strings.TrimPrefix((<-r.heard).Subject, "york."))
	}
	if !slices.Equal(got, want) {
		r.Errorf("the subscriber has got %q, want %q", got, want)
	}
}

func TestOnlyLaterMessagesOnItsSubjectsAreDelivered(t *testing.T) {
	run(t, nats.StreamConfig{}, func(r *rig) {
		r.store("pos.early")
		defer r.start("*.pos.>").Close()
		r.store("pos.a", "stock.b", "pos.c")
		r.wantHeard("pos.a", "pos.c")
	})
}

func TestDeliveryContinuesAfterAStop(t *testing.T) {
	run(t, nats.StreamConfig{}, func(r *rig) {
		first := r.start(">")
		r.store("a")
		r.wantHeard("a")
		first.Close()
		r.store("b", "c")
		r.wantHeard()
		defer r.start(">").Close()
		r.wantHeard("b", "c")
	})
}

func TestUnsuitableStreamsAreRefused(t *testing.T) {
	for want, cfg := range map[string]nats.StreamConfig{
		"a memory stream": {Storage: nats.MemoryStorage},
		"a work queue":    {Retention: nats.WorkQueuePolicy},
	} {
		run(t, cfg, func(r *rig) {
			s := r.start(">")
			defer s.Close()
			r.store("a")
			r.wantHeard()
			if got := s.Status()[0].Error; !strings.Contains(got, want) {
				r.Errorf("the status says %q, want %q", got, want)
			}
		})
	}
}
