package ingest_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/transfer"
)

// Messages whose subjects contain wildcard characters are stored and exported like others. They do
// not count as messages of the subjects that they would match.
func TestSubjectsWithWildcards(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"r.>"}, MaxMsgsPerSubject: 1}); err != nil {
			t.Fatal(err)
		}
		subjects := []string{"r.*", "r.a", "r.>.b", "r.>"}
		for i, s := range subjects {
			if m, err := js.Conn().Request(s, nil, testwait.Patience); err != nil || !strings.Contains(string(m.Data), `"seq"`) || strings.Contains(string(m.Data), "error") {
				t.Fatalf("message %d: %+v, %v", i+1, m, err)
			}
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "acknowledged", through(l, uint64(len(subjects))))
		s, _ := h.engine.Stream("PLANT")
		var got []string
		err := readable(t, s).Range(1, func(m storage.Message) bool {
			got = append(got, m.Subject)
			return true
		})
		if err != nil || !slices.Equal(got, subjects) {
			t.Errorf("%q, want %q, %v", got, subjects, err)
		}
	})
}
