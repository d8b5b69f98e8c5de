package peering

import (
	"bufio"
	"bytes"
	"reflect"
	"testing"

	"petiole/internal/nats/broker"
)

func TestDamagedFramesAreRefused(t *testing.T) {
	read := func(b []byte) error {
		r := frameReader{r: bufio.NewReader(bytes.NewReader(b)), limit: maxHello}
		_, _, err := r.next()
		return err
	}
	frame := Append(nil, TypeOpaque, []byte("content"))
	if err := read(frame); err != nil {
		t.Fatal(err)
	}
	for bit := range 8 * len(frame) {
		b := bytes.Clone(frame)
		b[bit/8] ^= 1 << (bit % 8)
		if read(b) == nil || read(frame[:bit/8]) == nil {
			t.Errorf("a frame that is flipped or cut at bit %d is read", bit)
		}
	}
}

// Every input that decodes must survive a round trip through the encoder.
func FuzzFrames(f *testing.F) {
	s := []byte("s")
	f.Add(AppendMessage(nil, TypeMessage, &broker.Forwarded{Account: "A", Subject: s, To: s, Reply: s, Node: s, Groups: []string{"q"}, Data: s, Asked: true, Sole: true, Moves: 3})[frameHeader:])
	f.Add(AppendDirected(nil, "n", "A", &broker.Msg{Subject: s, Data: s, Client: &broker.ClientInfo{ID: 7, User: "u", Headers: true}})[frameHeader:])
	f.Add(appendInterest(nil, Key{"A", "s.>", "q", 9, "\n\ts.x"}, 3)[frameHeader:])
	f.Fuzz(func(t *testing.T, content []byte) {
		var m, m2 broker.Forwarded
		if _, err := decodeMessage(content, &m, map[string]string{}); err == nil {
			frame := AppendMessage(nil, TypeMessage, &m)
			if _, err := decodeMessage(frame[frameHeader:], &m2, map[string]string{}); err != nil || !bytes.Equal(frame, AppendMessage(nil, TypeMessage, &m2)) {
				t.Fatalf("%+v became %+v: %v", m, m2, err)
			}
		}
		var d, d2 broker.Msg
		if _, err := decodeDirected(content, &d, map[string]*broker.ClientInfo{}); err == nil {
			_, err := decodeDirected(AppendDirected(nil, "", "A", &d)[frameHeader:], &d2, map[string]*broker.ClientInfo{})
			if d.Hops = min(d.Hops+1, MaxHops); err != nil || !reflect.DeepEqual(d, d2) {
				t.Fatalf("%+v became %+v: %v", d, d2, err)
			}
		}
		if k, n, err := DecodeInterest(content); err == nil {
			if k2, n2, err := DecodeInterest(appendInterest(nil, k, n)[frameHeader:]); k2 != k || n2 != n || err != nil {
				t.Fatalf("%v %d became %v %d: %v", k, n, k2, n2, err)
			}
		}
	})
}
