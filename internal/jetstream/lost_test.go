package jetstream

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/loss"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// A stream forgets which messages it has lost to damage, in memory and in its file, once its limits
// would have removed them anyway, or when the list gets too long.
func TestLostNotesGo(t *testing.T) {
	ctx := testContext(t)
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	stream := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	for range 100 {
		must(js.Publish(ctx, "s.x", nil))
	}
	s, ok := n.e.Stream("S")
	if !ok {
		t.Fatal("no stream")
	}
	add := func(spans ...storage.Span) { s.replica.Repaired(&msgstore.RepairReport{Lost: spans}, time.Unix(1, 0)) }
	keys := func() (keys []string) {
		t.Helper()
		if err := n.e.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if err := s.replica.Store.KVs(loss.Prefix, func(k string, _ []byte) error {
			keys = append(keys, strings.TrimLeft(k[len(loss.Prefix):], "0"))
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		return keys
	}
	add(storage.Span{First: 3, Last: 5}, storage.Span{First: 7, Last: 7}, storage.Span{First: 20, Last: 30}, storage.Span{First: 80, Last: 81})
	if got := keys(); !slices.Equal(got, []string{"3", "7", "14", "50"}) {
		t.Fatalf("keys are %v", got)
	}
	if err := stream.Purge(ctx, jetstream.WithPurgeSequence(25)); err != nil {
		t.Fatal(err)
	}
	if got := keys(); !slices.Equal(got, []string{"14", "50"}) {
		t.Errorf("keys are %v", got)
	}
	if got := s.Lost(0); len(got) != 2 || got[0].First != 20 {
		t.Errorf("remembered are %v", got)
	}
	// Lose all remaining messages. The stream then starts after them, but must not forget the loss
	// as if its limits had removed them.
	add(storage.Span{First: 2, Last: 24})
	for range 2 {
		if got := keys(); !slices.Equal(got, []string{"2", "14", "50"}) {
			t.Errorf("keys are %v", got)
		}
	}
	if err := stream.DeleteMsg(ctx, 25); err != nil {
		t.Fatal(err)
	}
	if got := keys(); !slices.Equal(got, []string{"14", "50"}) {
		t.Errorf("keys are %v", got)
	}
}
