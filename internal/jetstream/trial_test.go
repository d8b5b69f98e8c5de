package jetstream

import (
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/formats"
	"petiole/storage/metadb"
)

func onTrial(fallback formats.Version) func(*Options) {
	return func(o *Options) { o.Limit = formats.NewLimit(fallback) }
}

func TestTrialRefusesNewerFormats(t *testing.T) {
	n := startNode(t, t.TempDir(), onTrial(formats.Current()))
	defer n.stop()
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S"})
	const nextKind = 200
	put := func() error {
		return n.e.meta.Put("b", metadb.KV{Key: "k", Value: []byte{1}, Version: metadb.Newest + 1})
	}
	for i, err := range []error{put(), n.e.order.Propose(99, nil, []byte{nextKind})} {
		if err == nil || !strings.Contains(err.Error(), "the upgrade") {
			t.Errorf("request %d: %v", i, err)
		}
	}
	publishN(t, js, "S", 1)
	if err := errors.Join(n.e.LiftLimit(), put()); err != nil {
		t.Errorf("after the trial: %v", err)
	}
}

// Under the second rules, a limit takes the stored subject "a.*" for a pattern, and leaves one message of two.
func TestTrialAppliesTheFallbacksRules(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir, onTrial(formats.Version{Store: metadb.Newest, Rules: 2}))
	_, js := n.connect()
	for _, name := range []string{"during", "after"} {
		createStream(t, js, jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}})
		publishN(t, js, name+".b", 1)
		publishN(t, js, name+".*", 2)
	}
	limit := func(name string) {
		must(js.UpdateStream(testContext(t), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}, MaxMsgsPerSubject: 1}))
	}
	limit("during")
	if err := n.e.LiftLimit(); err != nil {
		t.Fatal(err)
	}
	limit("after")
	for _, when := range []string{"at first", "after a replay"} {
		if during, after := must2(n.e.Stream("during")).State().Msgs, must2(n.e.Stream("after")).State().Msgs; during != 1 || after != 2 {
			t.Errorf("%s: %d and %d messages, want 1 and 2", when, during, after)
		}
		n.crash()
		n = startNode(t, dir)
	}
	n.stop()
}
