package history

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

var depth = flag.Int("depth", 8, "try all sequences of up to this many events")

// variant is a departure from the rule.
type variant string

const (
	exact         variant = "the rule"
	countedEpochs variant = "epochs are counted"
	lateEpochs    variant = "epochs begin with the first reader"
	declaredOnly  variant = "only a declared restore begins an epoch"
	oneBranch     variant = "the reader keeps one branch"
)

// Each message is one bit, so the model knows what the reader has. The rule never sees the messages.
type (
	modelStream struct {
		msgs   []uint64
		epochs List
		logged bool // this term has its epoch
	}
	modelReader struct {
		got  uint64
		seen Seen
	}
	// world is a value: an event changes no slice in place.
	world struct {
		variant       variant
		stream        modelStream
		backups       [3]modelStream // or images, snapshots, clones, lagging replicas
		reader, saved modelReader
		published     int
		drawn         uint64
		fault         error
	}
)

var events = []struct {
	name string
	do   func(*world)
}{
	{"publish", (*world).publish},
	{"read all", func(w *world) { w.read(64) }},
	{"read one", func(w *world) { w.read(1) }},
	{"restart", func(w *world) { w.start(w.stream) }},
	{"recreate", func(w *world) { w.start(modelStream{}) }},
	{"back up", func(w *world) { w.backups = [3]modelStream{w.stream, w.backups[0], w.backups[1]} }},
	{"restore the newest", func(w *world) { w.start(w.backups[0]) }},
	{"restore the second", func(w *world) { w.start(w.backups[1]) }},
	{"restore the third", func(w *world) { w.start(w.backups[2]) }},
	{"back up the reader", func(w *world) { w.saved = w.reader }},
	{"restore the reader", func(w *world) { w.reader = w.saved }},
}

func (w *world) start(s modelStream) {
	s.logged = s.logged && w.variant == declaredOnly
	w.stream = s
}

func (w *world) logEpoch() {
	s := &w.stream
	if s.logged {
		return
	}
	if w.drawn++; w.variant == countedEpochs {
		w.drawn = uint64(len(s.epochs))
	}
	s.epochs, s.logged = append(slices.Clip(s.epochs), after(w.drawn, uint64(len(s.msgs)))), true
}

func (w *world) publish() {
	if w.variant != lateEpochs || len(w.stream.epochs) != 1 { // the first then stands for the stream's UID
		w.logEpoch()
	}
	w.stream.msgs = append(slices.Clip(w.stream.msgs), 1<<w.published)
	w.published++
}

func (w *world) read(n uint64) {
	w.logEpoch()
	s, r, last := &w.stream, &w.reader, uint64(len(w.stream.msgs))
	at := Shared(r.seen, s.epochs, last)
	if !at.Proven() {
		w.fault = errors.New("the reader raises a false alarm")
	}
	to := min(at.Through+n, last)
	for i, m := range s.msgs[:to] {
		switch has, skips := r.got&m != 0, uint64(i) < at.Through; {
		case skips && !has:
			w.fault = errors.New("the reader loses a message")
		case has && !skips:
			w.fault = errors.New("the reader repeats a message")
		}
		r.got |= m
	}
	if w.variant == oneBranch {
		r.seen = nil
	}
	r.seen = r.seen.With(s.epochs.Through(to))
}

// tryAll tries all sequences of n events. tried has the largest n for each world so far.
func tryAll(w world, n int, tried map[string]int) error {
	if w.fault != nil || n == 0 {
		return w.fault
	}
	key := fmt.Sprint(w)
	if tried[key] >= n {
		return nil
	}
	tried[key] = n
	for _, e := range events {
		next := w
		e.do(&next)
		if err := tryAll(next, n-1, tried); err != nil {
			return fmt.Errorf("%s, %w", e.name, err)
		}
	}
	return nil
}

// tryRandom tries 3,000 sequences of sixty events, of which a third are publishes.
func tryRandom(v variant) error {
	for seed := range uint64(3000) {
		w, rng := world{variant: v}, rand.New(rand.NewPCG(seed, 0))
		var path []string
		for range 60 {
			e := events[max(rng.IntN(len(events)+4)-4, 0)]
			path = append(path, e.name)
			if e.do(&w); w.fault != nil {
				return fmt.Errorf("after %q %w", path, w.fault)
			}
		}
	}
	return nil
}

func TestNoLossAndNoRepeat(t *testing.T) {
	if err := errors.Join(tryAll(world{variant: exact}, *depth, map[string]int{}), tryRandom(exact)); err != nil {
		t.Error(err)
	}
}

func TestEachPartOfTheRuleIsNeeded(t *testing.T) {
	for _, v := range []variant{countedEpochs, lateEpochs, declaredOnly, oneBranch} {
		if tryRandom(v) == nil {
			t.Errorf("nothing goes wrong if %s", v)
		}
	}
}
