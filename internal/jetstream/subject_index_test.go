package jetstream

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// A subject belongs to one stream at a time, across edits, deletions and restarts.
func TestSubjectsChangeHands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	take := func(name, subject string, free bool) {
		t.Helper()
		_, err := js.CreateOrUpdateStream(testContext(t), jetstream.StreamConfig{Name: name, Subjects: []string{subject}})
		if e, ok := errors.AsType[*jetstream.APIError](err); free && err != nil || !free && (!ok || e.ErrorCode != 10065) {
			t.Fatalf("%s takes %s, free %v: %v", name, subject, free, err)
		}
	}
	take("A", "a.*.x", true)
	take("B", "a.1.>", false)
	take("B", "a.1.y", true)
	take("A", "a.>", false)
	take("A", "b.>", true)
	take("C", "b.1", false)
	take("C", "a.2.x", true)
	if err := js.DeleteStream(testContext(t), "A"); err != nil {
		t.Fatal(err)
	}
	take("D", "b.1", true)
	n.crash()
	_, js = startNode(t, dir).connect()
	take("E", "b.*", false)
	take("E", "b.2", true)
}
