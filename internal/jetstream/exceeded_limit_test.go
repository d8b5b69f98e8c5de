package jetstream

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// A server that refuses messages because of its own limits reports that until there is room again.
func TestExceededLimit(t *testing.T) {
	n := startNode(t, t.TempDir(), func(o *Options) { o.MaxStore = 10_000 })
	_, js := n.connect()
	st, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		_, err = js.Publish(t.Context(), "s", make([]byte, 4000))
	}
	if limit := n.e.ExceededLimit(); err == nil || limit != "max_file" {
		t.Errorf("%v, %q", err, limit)
	}
	if err := st.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	if limit := n.e.ExceededLimit(); limit != "" {
		t.Errorf("%s still refuses messages", limit)
	}
}
