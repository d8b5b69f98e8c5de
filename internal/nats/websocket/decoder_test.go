package websocket

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
)

// clientFrame returns a masked frame with the given first byte.
func clientFrame(first byte, payload string) string {
	frame := []byte{first}
	switch n := len(payload); {
	case n < 126:
		frame = append(frame, 0x80|byte(n))
	case n < 1<<16:
		frame = binary.BigEndian.AppendUint16(append(frame, 0xfe), uint16(n))
	default:
		frame = binary.BigEndian.AppendUint64(append(frame, 0xff), uint64(n))
	}
	mask := []byte{0x37, 0xfa, 0x21, 0x3d}
	frame = append(frame, mask...)
	for i := range len(payload) {
		frame = append(frame, payload[i]^mask[i%4])
	}
	return string(frame)
}

// deflate compresses with the standard library, which the product does not use.
func deflate(data string) string {
	var buf bytes.Buffer
	w, _ := flate.NewWriter(&buf, flate.BestSpeed)
	_, _ = io.WriteString(w, data)
	_ = w.Flush()
	return strings.TrimSuffix(buf.String(), syncMarker)
}

// decodeAll passes the pieces to a decoder, and reads through a buffer of the given size. It returns
// the data, and a description of the pings and of how the stream ended.
func decodeAll(d Decoder, size int, pieces ...string) (data, events string) {
	var out, log strings.Builder
	d.Ping = func(p []byte) { fmt.Fprintf(&log, "ping %q; ", p) }
	buf := make([]byte, size)
	for _, piece := range pieces {
		p := []byte(piece)
		out.Write(p[:d.Decode(p)])
		for d.Buffered() {
			n, err := d.Read(buf)
			out.Write(buf[:n])
			var violation *Error
			switch {
			case errors.As(err, &violation):
				return out.String(), fmt.Sprint(&log, "error ", violation.Status)
			case err != nil:
				return out.String(), fmt.Sprint(&log, "close ", d.CloseStatus())
			}
		}
	}
	return out.String(), log.String()
}

var (
	lenient = Decoder{Compression: true, Unmasked: true, MaxCompressed: 1000}
	strict  = Decoder{BinaryOnly: true}
	digits  = strings.Repeat("0123456789", 30)
)

var streams = []struct {
	name         string
	d            Decoder
	input        string
	data, events string
}{
	// The first three are examples of RFC 6455, section 5.7, and the next three of RFC 7692, section 7.2.3.
	{"masked text", lenient, "\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", "Hello", ""},
	{"unmasked fragments", lenient, "\x01\x03Hel\x80\x02lo", "Hello", ""},
	{"ping", lenient, "\x89\x05Hello", "", `ping "Hello"; `},
	{"compressed fragments", lenient, "\x41\x03\xf2\x48\xcd\x80\x04\xc9\xc9\x07\x00", "Hello", ""},
	{"stored block", lenient, "\xc1\x0b\x00\x05\x00\xfa\xffHello\x00", "Hello", ""},
	{"final block", lenient, "\xc1\x08\xf3\x48\xcd\xc9\xc9\x07\x00\x00", "Hello", ""},

	{"long frames", strict, clientFrame(0x82, digits) + clientFrame(0x82, "") + clientFrame(0x82, digits[:126]), digits + digits[:126], ""},
	{"control frames in a message", strict, clientFrame(0x02, "a") + clientFrame(0x89, "") + clientFrame(0x8a, "x") + clientFrame(0x80, "b"), "ab", `ping ""; `},
	{"compressed between plain", lenient, clientFrame(0x82, "a") + clientFrame(0xc2, deflate(digits)) + clientFrame(0x82, "b") + clientFrame(0xc2, deflate("c")), "a" + digits + "bc", ""},
	{"a frame that never ends", lenient, "\x82\x7f\x7f\xff\xff\xff\xff\xff\xff\xffabc", "abc", ""},
	{"close", strict, clientFrame(0x82, "a") + clientFrame(0x88, "\x03\xe9bye") + clientFrame(0x82, "b"), "a", "close 1001"},
	{"close without status", strict, clientFrame(0x88, ""), "", "close 1005"},

	{"close with half a status", strict, clientFrame(0x88, "\x03"), "", "error 1002"},
	{"close with a reserved status", strict, clientFrame(0x88, "\x03\xed"), "", "error 1002"},
	{"close with a bad reason", strict, clientFrame(0x88, "\x03\xe8\xff"), "", "error 1007"},
	{"no mask", strict, clientFrame(0x82, "a") + "\x82\x01b", "a", "error 1002"},
	{"text", strict, clientFrame(0x81, "a"), "", "error 1003"},
	{"compression not agreed", strict, clientFrame(0xc2, deflate("a")), "", "error 1002"},
	{"reserved bit", lenient, "\xa2\x00", "", "error 1002"},
	{"reserved opcode", lenient, "\x83\x00", "", "error 1002"},
	{"reserved control opcode", lenient, "\x8b\x00", "", "error 1002"},
	{"negative length", lenient, "\x82\x7f\x80\x00\x00\x00\x00\x00\x00\x00", "", "error 1002"},
	{"long ping", lenient, clientFrame(0x89, digits[:126]), "", "error 1002"},
	{"fragmented ping", lenient, "\x09\x00", "", "error 1002"},
	{"compressed ping", lenient, "\xc9\x00", "", "error 1002"},
	{"lone continuation", lenient, "\x80\x00", "", "error 1002"},
	{"nested message", lenient, "\x02\x01a\x82\x01b", "a", "error 1002"},
	{"damaged compression", lenient, "\xc2\x01\x07", "", "error 1007"},
	{"too large when compressed", lenient, "\xc2\x7e\x03\xe9", "", "error 1009"},
	{"too large when inflated", lenient, clientFrame(0xc2, deflate(strings.Repeat("a", 1001))), strings.Repeat("a", 1000), "error 1009"},
}

// TestDecoder cuts each stream at every byte.
func TestDecoder(t *testing.T) {
	for _, s := range streams {
		for cut := range len(s.input) + 1 {
			if data, events := decodeAll(s.d, 1+cut, s.input[:cut], s.input[cut:]); data != s.data || events != s.events {
				t.Fatalf("%s, cut at %d: %q, %q; want %q, %q", s.name, cut, data, events, s.data, s.events)
			}
		}
	}
}

// FuzzFrames checks that neither the cuts in the input nor the size of the buffer change the result,
// and that any data survives framing.
func FuzzFrames(f *testing.F) {
	for _, s := range streams {
		f.Add(s.input, uint8(3))
	}
	f.Fuzz(func(t *testing.T, input string, size uint8) {
		var single []string
		for i := range len(input) {
			single = append(single, input[i:i+1])
		}
		for _, d := range []Decoder{lenient, strict} {
			data, events := decodeAll(d, 4096, input)
			if got, gotEvents := decodeAll(d, 1+int(size), single...); got != data || gotEvents != events {
				t.Fatalf("byte by byte: %q, %q; at once: %q, %q", got, gotEvents, data, events)
			}
		}
		input = input[:min(len(input), lenient.MaxCompressed)]
		if data, events := decodeAll(lenient, 1+int(size), clientFrame(0x82, input)+string(AppendCompressed(nil, []byte(input)))); data != input+input || events != "" {
			t.Fatalf("%q became %q, %q", input, data, events)
		}
	})
}

func TestAppendCompressed(t *testing.T) {
	noise := make([]byte, MaxData)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	if frame := AppendCompressed([]byte("x"), noise); string(frame) != "x\x82\x7e\xff\xfc"+string(noise) {
		t.Errorf("noise became a frame of %d bytes that begins with %x", len(frame), frame[:5])
	}
	text := strings.Repeat("MSG plant.7 1 2\r\n21\r\n", MaxData/21)
	frame := AppendCompressed(nil, []byte(text))
	got, _ := io.ReadAll(flate.NewReader(strings.NewReader(string(frame[MaxHeader:]) + syncMarker)))
	if frame[0] != 0xc2 || int(binary.BigEndian.Uint16(frame[2:])) != len(frame)-MaxHeader || len(frame) > len(text)/10 || string(got) != text {
		t.Errorf("%d bytes became a frame of %d that begins with %x, and inflates to %d", len(text), len(frame), frame[:4], len(got))
	}
}
