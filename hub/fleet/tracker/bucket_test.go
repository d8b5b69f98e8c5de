package tracker

import (
	"errors"
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
)

// The hub distrusts its key-value bucket of edge health if a client has written to it, and replaces
// the bucket.
func TestForgedBucket(t *testing.T) {
	for name, hubFirst := range map[string]bool{"a client creates it": false, "a client gives it subjects": true} {
		t.Run(name, func(t *testing.T) {
			h := startHub(t, t.TempDir(), noon, edge("a", 0))
			if hubFirst {
				h.pass(10*time.Second, scanInterval)
			}
			st, err := h.engine.EnsureStream(BucketConfig(Stream))
			if err == nil {
				err = st.Reconfigure(func(c *api.StreamConfig) { c.Subjects = []string{"$KV." + Bucket + ".>"} })
			}
			if err == nil {
				_, err = h.bucket(t).Put(t.Context(), "forged.UX", []byte(`{"edge_id":"UX","name":"forged"}`))
			}
			if err != nil {
				t.Fatal(err)
			}
			listed := func() (names []string) {
				h.open()
				for _, e := range h.report(h.now).Edges {
					names = append(names, e.Name)
				}
				return names
			}
			if got := listed(); !slices.Equal(got, []string{"a"}) {
				t.Errorf("edges after a restart: %q", got)
			}
			h.pass(20*time.Second, scanInterval)
			h.edges = nil
			if got := listed(); !slices.Equal(got, []string{"a"}) {
				t.Errorf("edges in the new bucket: %q", got)
			}
		})
	}
}

// A hub keeps its list of edges even if it stops just after a client has written to, or deleted,
// the key-value bucket that stores the list.
func TestStopRefillsTheBucket(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		h := startHub(t, t.TempDir(), noon, edge("a", 0))
		h.pass(10*time.Second, scanInterval)
		h.edges = nil
		h.pass(10*time.Minute, time.Minute)
		st, _ := h.engine.Stream(Stream)
		err := st.Reconfigure(func(c *api.StreamConfig) { c.Subjects = []string{"$KV." + Bucket + ".>"} })
		if err == nil {
			_, err = h.bucket(t).Put(t.Context(), "note", nil)
		}
		if _, read := ReadBucket(st); err != nil || !errors.Is(read, ErrForged) {
			t.Fatal(err, read)
		}
		if deleted {
			if err := st.Delete(); err != nil {
				t.Fatal(err)
			}
		}
		h.flush(h.now)
		h.open()
		if got := h.report(h.now).Edges; len(got) != 1 || got[0].Name != "a" {
			t.Errorf("deleted %v: edges after a restart: %+v", deleted, got)
		}
	}
}
