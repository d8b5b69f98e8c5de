package packet

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/iotest"

	"petiole/internal/nats/mqttspec"
)

func TestReadFromServer(t *testing.T) {
	for wire, want := range map[string]string{
		"\x20\x02\x01\x00":              `CONNACK 0 0x00 true "" ""`,
		"\x20\x02\x00\x05":              `CONNACK 0 0x87 false "" ""`,
		"\x20\x02\x00\x63":              `CONNACK 0 0x80 false "" ""`,
		"\x90\x04\x00\x01\x01\x80":      `SUBACK 1 0x00 false "" "\x01\x80"`,
		"\xb0\x02\x00\x01":              `UNSUBACK 1 0x00 false "" ""`,
		"\x3a\x07\x00\x01a\x00\x07hi":   `PUBLISH 7 0x00 false "a" "hi"`,
		"\x40\x02\x01\x00":              `PUBACK 256 0x00 false "" ""`,
		"\xd0\x00":                      `PINGRESP 0 0x00 false "" ""`,
		"HTTP/1.1 400 Bad Request":      "a packet begins with the byte 0x48",
		"\x20\x01\x00":                  errShort.Text,
		"\x30\xff\xff\xff\xff\x01":      errVarint.Text,
		"\x32\x05\x00\x01#\x00\x01":     errWildcard.Text,
		"\x32\x07\x00\x01a\x00\x07\x00": "unexpected EOF",
	} {
		p, err := ReadFromServer(bufio.NewReader(iotest.OneByteReader(strings.NewReader(wire))), V311, 100)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%v %d %v %v %q %q", p.Type, p.ID, p.Reason, p.SessionPresent, p.Topic, p.Payload)
		}
		if got != want {
			t.Errorf("%q: got %s, want %s", wire, got, want)
		}
	}
}

func TestLongPayloadIsCut(t *testing.T) {
	const limit, size = 100, 1 << 20
	for _, topicLength := range []int{1, mqttspec.MaxString} {
		head := PublishHead{QoS: 1, ID: 1, Topic: bytes.Repeat([]byte("a"), topicLength)}
		wire := AppendPingresp(append(head.Append(nil, V311, size), make([]byte, size)...))
		src := bufio.NewReader(bytes.NewReader(wire))
		if p, err := ReadFromServer(src, V311, limit); err != nil || !p.Cut || len(p.Payload) == size {
			t.Fatalf("the payload is not cut beyond the limit: %v", err)
		}
		if p, err := ReadFromServer(src, V311, limit); err != nil || p.Type != Pingresp {
			t.Fatalf("the next packet is %+v, %v", p, err)
		}
	}
}

func FuzzReadFromServer(f *testing.F) {
	f.Add([]byte("\x20\x03\x01\x00\x00\x3a\x08\x00\x01a\x00\x07\x00hi\x90\x04\x00\x01\x00\x01"))
	f.Fuzz(func(t *testing.T, wire []byte) {
		for _, v := range []Version{V311, V5} {
			src := bufio.NewReader(bytes.NewReader(wire))
			for p, err := ReadFromServer(src, v, 100); err == nil; p, err = ReadFromServer(src, v, 100) {
				if p.Type == Publish && (p.QoS > 0) != (p.ID > 0) {
					t.Fatalf("the identifier does not fit the QoS: %+v", p)
				}
			}
		}
	})
}
