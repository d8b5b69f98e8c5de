package command

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petiole/internal/nats/wire"
	_ "petiole/internal/testkit/seeded"
)

// Replicas of all versions must store the same bytes, also for a malformed header. Released versions
// remove one key after the other.
func TestOriginHeadersKeepTheirBytes(t *testing.T) {
	pieces := []string{"NATS/1.0", "\r\n", "\r", "\n", "a: b", "\r\n" + HeaderEdge + ": x", HeaderTime + ":", strings.Repeat("long", 100)}
	rapid.Check(t, func(t *rapid.T) {
		a := Annotator{Annotation: &Annotation{Prefix: "p", Edge: "e", Stream: "S"}}
		times := rapid.OneOf(rapid.Int64(), rapid.SampledFrom([]int64{0, 120, -1, 1e9, 1e18, 1e18 + 5e8}))
		var got, want []IngestMsg
		for left := rapid.IntRange(1, 8).Draw(t, "messages"); left > 0; left-- {
			m := IngestMsg{
				Seq: rapid.Uint64().Draw(t, "seq"), Time: times.Draw(t, "time"), Subject: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "subject"),
				Header: []byte(strings.Join(rapid.SliceOf(rapid.SampledFrom(pieces)).Draw(t, "header"), "")),
			}
			got = append(got, a.Apply(&m, left))
			for _, key := range []string{HeaderEdge, HeaderStream, HeaderSequence, HeaderTime} {
				m.Header = wire.WithoutHeader(nil, m.Header, key)
			}
			m.Subject, m.Header = "p."+m.Subject, wire.WithHeader(nil, m.Header, HeaderEdge, "e", HeaderStream, "S",
				HeaderSequence, fmt.Sprint(m.Seq), HeaderTime, time.Unix(0, m.Time).UTC().Format(time.RFC3339Nano))
			want = append(want, m)
		}
		for i, m := range got {
			if m.Subject != want[i].Subject || !bytes.Equal(m.Header, want[i].Header) || cap(m.Header) != len(m.Header) {
				t.Fatalf("got %s %q, want %s %q", m.Subject, m.Header, want[i].Subject, want[i].Header)
			}
		}
	})
}
