package stamp

import (
	"fmt"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petiole/storage"
)

// Stores hold these bytes, so they must give these texts for ever.
func TestFrozenStamps(t *testing.T) {
	const stored = 1_800_000_000_000_000_000
	for stamp, want := range map[string]string{
		"\x61\x04york\x03POS\x00\x01\x00": "NATS/1.0\r\nPetiole-Edge: york\r\nPetiole-Stream: POS\r\n" +
			"Petiole-Sequence: 1\r\nPetiole-Time: 2027-01-15T08:00:00Z\r\n\r\n",
		"\x6c\x04york\x03POS\x06A: b\r\n\xac\x02\x7f": "NATS/1.0\r\nA: b\r\nPetiole-Edge: york\r\nPetiole-Stream: POS\r\n" +
			"Petiole-Sequence: 300\r\nPetiole-Time: 2027-01-15T07:59:59.999999936Z\r\n\r\n",
	} {
		m := storage.Message{Time: stored, Header: []byte(stamp), Stamped: true}
		if ok := new(Expander).Expand(&m); !ok || string(m.Header) != want {
			t.Errorf("%q gives %q, %v", stamp, m.Header, ok)
		}
	}
}

func TestStampsExpandToTheirText(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		edge, stream := rapid.StringN(0, 300, -1).Draw(t, "edge"), rapid.StringN(0, 300, -1).Draw(t, "stream")
		s, msgs := NewStamper(edge, stream), make([]storage.Message, rapid.IntRange(1, 5).Draw(t, "n"))
		var want []storage.Message
		for i := range msgs {
			unit := int64(math.Pow10(rapid.IntRange(0, 9).Draw(t, "zeros")))
			at, seq, lines := rapid.Int64().Draw(t, "at")/unit*unit, rapid.Uint64().Draw(t, "seq"), rapid.String().Draw(t, "lines")
			msgs[i].Time = rapid.Int64().Draw(t, "time")
			s.Stamp(&msgs[i], []byte(lines), seq, at, len(msgs)-i)
			want = append(want, storage.Message{Header: fmt.Appendf(nil,
				"NATS/1.0\r\n%sPetiole-Edge: %s\r\nPetiole-Stream: %s\r\nPetiole-Sequence: %d\r\nPetiole-Time: %s\r\n\r\n",
				lines, edge, stream, seq, time.Unix(0, at).UTC().Format(time.RFC3339Nano))})
			if growth := len(want[i].Header) - len(lines+edge+stream); msgs[i].Size() != want[i].Size() || growth > MaxGrowth {
				t.Fatalf("a stamped message has %d bytes, want %d, with a growth of %d", msgs[i].Size(), want[i].Size(), growth)
			}
		}
		if n := Expand(msgs); n != len(msgs) {
			t.Fatalf("stamp %d is malformed", n)
		}
		for i, m := range msgs {
			if m.Stamped || string(m.Header) != string(want[i].Header) {
				t.Fatalf("got %q, want %q", m.Header, want[i].Header)
			}
		}
	})
}

// A valid checksum does not prove that a stamp is well formed.
func FuzzExpand(f *testing.F) {
	f.Add([]byte("\x61\x04york\x03POS\x00\x01\x00"))
	f.Add([]byte("\x00\x04york\x03POS\x00\x01\x00"))
	f.Add([]byte("\xff\xff\xff"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, stamp []byte) {
		msgs := []storage.Message{{Header: stamp, Stamped: true}}
		if size := msgs[0].Size(); Expand(msgs) == 1 && (msgs[0].Stamped || msgs[0].Size() != size) {
			t.Fatalf("%q of %d bytes gives %q", stamp, size, msgs[0].Header)
		}
	})
}
