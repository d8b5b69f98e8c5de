package memtable

import (
	"bytes"
	"runtime"
	"testing"
	"time"
	"weak"

	"petiole/storage"
)

func TestBuffersThatMessagesKeep(t *testing.T) {
	const messages = 20
	tests := []struct {
		name  string
		size  int
		apart time.Duration
		kept  int
	}{
		{"a slow stream", 100, 10 * time.Second, 0},
		{"a short burst", 100, 0, 0},
		{"empty messages", 0, time.Second, 0},
		{"a fast stream", copiedPerSecond * 2 / 3, 0, messages - 1},
		{"the same in two seconds", copiedPerSecond * 2 / 3, 2 * time.Second / messages, messages - 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			const headerSize = 20
			tb := New(nil, "")
			var buffers []weak.Pointer[byte]
			for i := range messages {
				buf := bytes.Repeat([]byte{byte(i)}, copiedPerSecond)
				buffers = append(buffers, weak.Make(&buf[0]))
				m := storage.Message{Subject: "a", Time: int64(i) * int64(tt.apart), Header: buf[:headerSize], Data: buf[headerSize:][:tt.size]}
				if _, err := tb.Append(m); err != nil {
					t.Fatal(err)
				}
			}
			runtime.GC()
			kept := 0
			for i, buffer := range buffers {
				if buffer.Value() != nil {
					kept++
				}
				got := tb.slot(uint64(i + 1))
				if bytes.Count(got.header, []byte{byte(i)}) != headerSize || bytes.Count(got.data, []byte{byte(i)}) != tt.size {
					t.Errorf("message %d has changed", i+1)
				}
			}
			if kept != tt.kept {
				t.Errorf("%d buffers are still in memory, want %d", kept, tt.kept)
			}
		})
	}
}
