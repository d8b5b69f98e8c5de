package frame

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"petiole/internal/base/varint"
)

// If changes of subscriptions fill several frames, only the last frame carries the version.
func TestInterestFrames(t *testing.T) {
	want := slices.Repeat([]Interest{{InterestRemove, 300, strings.Repeat("s", 500), "q", true, "\n\ts"}}, 200)
	r := NewReader(bytes.NewReader(AppendInterest(nil, 7, want)), 0)
	r.Handles = func(Type) bool { return true }
	var got []Interest
	for version := uint64(0); version != 7; {
		_, content, err := r.Next(nil)
		if err != nil {
			t.Fatal(err)
		}
		var changes []Interest
		if version, changes, err = DecodeInterest(content); err != nil {
			t.Fatal(err)
		}
		got = append(got, changes...)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%d changes of %d", len(got), len(want))
	}
}

var liveMessage = Message{
	Channel: 300, Subject: []byte("a"), Shown: []byte("b"), Reply: []byte("c"), Groups: []string{"d", "e"},
	Header: []byte("f"), Data: []byte("g"), Request: true, Exported: true,
}

func TestLiveMessage(t *testing.T) {
	wire := append(liveMessage.AppendHead(nil), liveMessage.Data...)
	for n := range len(wire) + 1 {
		var m Message
		in := varint.NewReader(wire[:n])
		if err := m.Decode(&in); (err == nil) != (n == len(wire)) || err == nil && !reflect.DeepEqual(m, liveMessage) {
			t.Errorf("%d of %d bytes give %+v, %v", n, len(wire), m, err)
		}
	}
}

// decodeLive runs the decoders of live frames, for the fuzzer.
func decodeLive(content []byte) {
	_, _, _ = DecodeInterest(content)
	var m Message
	for in := varint.NewReader(content); m.Decode(&in) == nil; {
		m.AppendHead(nil)
	}
}
