package ingest

import (
	"bytes"
	"time"

	"petiole/internal/fleet/sparkplug"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/broker"
	"petiole/sync/auth"
)

// swapHeader says which of an edge's computers has sent a retained message, or one of Sparkplug. It is zero outside a swap.
type swapHeader struct{ key, value string }

// swapHeaderOf returns the header for a device with the grant g, which may be nil.
func swapHeaderOf(g *auth.Grant) swapHeader {
	if g == nil || !g.Swap.Old && time.Since(g.Swap.Joined) > command.NewComputerFor {
		return swapHeader{}
	}
	h := swapHeader{command.HeaderNewComputer, g.Swap.Joined.UTC().Format(time.RFC3339Nano)}
	if g.Swap.Old {
		h.key = command.HeaderOldComputer
	}
	return h
}

// appliesTo reports whether a message gets the header. Of the new computer's Sparkplug messages, only a node's birth does.
func (h swapHeader) appliesTo(m *command.IngestMsg) bool {
	if h.key == "" {
		return false
	}
	birth := sparkplug.NodeBirth(m.Subject)
	return broker.AsksToRetain(m.Header) || birth == m.Subject || birth != "" && h.key == command.HeaderOldComputer
}

// swapLineLen returns the length of the last of some lines if that is a valid swapHeader, or 0.
func swapLineLen(lines []byte) int {
	text := bytes.TrimSuffix(lines, []byte("\r\n"))
	start := bytes.LastIndexByte(text, '\n') + 1
	key, value, _ := bytes.Cut(text[start:], []byte(": "))
	if start == 0 || string(key) != command.HeaderOldComputer && string(key) != command.HeaderNewComputer || new(time.Time).UnmarshalText(value) != nil {
		return 0
	}
	return len(lines) - start
}
