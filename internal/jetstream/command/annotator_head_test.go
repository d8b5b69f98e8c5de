package command

import (
	"bytes"
	"testing"
)

func TestNestedHeaderIgnoresThePreviousOne(t *testing.T) {
	const edge, stream, seq = HeaderEdge + ": gw\r\n", HeaderStream + ": S\r\n", HeaderSequence + ": "
	blocks := []string{
		edge + stream + seq + "1\r\n", edge + stream + seq + "22\r\nUnit: K\r\n", "Unit: K\r\n" + edge + stream + seq + "1\r\n",
		HeaderEdge + ": gw2\r\n" + stream + seq + "1\r\n", HeaderEdge + ":\r\n" + seq + "1\r\n", seq + "1\r\n" + edge, seq + "1\r\n", edge,
	}
	k := &Annotation{Edge: "plant", Stream: "R", Site: "plant"}
	a, reuses := Annotator{Annotation: k}, 0
	var previous []byte
	apply := func(lines string) {
		m := &IngestMsg{Subject: "t", Header: []byte("NATS/1.0\r\n" + lines + "\r\n")}
		got, want := a.Apply(m, 2).Header, k.Apply(m).Header
		if !bytes.Equal(got, want) || !bytes.HasPrefix(previous, got[:a.Alike()]) {
			t.Errorf("after %q: got %q with %d bytes alike, want %q", previous, got, a.Alike(), want)
		}
		previous, reuses = got, reuses+min(a.Alike(), 1)
	}
	for _, first := range blocks {
		for _, second := range blocks {
			apply(first)
			apply(second)
		}
	}
	if reuses == 0 {
		t.Error("no head was reused")
	}
}
