package command

import (
	"bytes"
	"testing"

	"petiole/storage"
	"petiole/storage/stamp"
)

func TestStampExpandsToTheAnnotation(t *testing.T) {
	k := &Annotation{Prefix: "p", Edge: "york", Stream: "POS"}
	a := Annotator{Annotation: k}
	for header, stamps := range map[string]bool{
		"": true, "NATS/1.0\r\n\r\n": true, "NATS/1.0\r\nA: b\r\n\r\n": true, "x": true, "\r\n": true,
		"NATS/1.0\nA: b\n":                                 true,
		"NATS/1.0\r\nPetiole-Edge: forged\r\n\r\n":         true,
		"NATS/1.0\r\nPetiole-Edge: forged\r\nB: c\r\n\r\n": true,
		"NATS/1.0\r\nA: b\r\n\r\nC: d\r\n\r\n":             true,
		"NATS/1.0 100 x\r\n\r\n":                           false,
		"x\r\nA: b\r\n\r\n":                                false,
	} {
		in := IngestMsg{Seq: 7, Time: 1_500_000_000, Subject: "s", Header: []byte(header)}
		want, got := k.Apply(&in), storage.Message{Time: 9}
		if a.Stamp(&got, &in, 1) != stamps || got.Stamped != stamps {
			t.Errorf("%q: stamped is %v", header, got.Stamped)
		}
		if stamps && (!new(stamp.Expander).Expand(&got) || got.Subject != want.Subject || !bytes.Equal(got.Header, want.Header)) {
			t.Errorf("%q gives %q, want %q", header, got.Header, want.Header)
		}
	}
}
