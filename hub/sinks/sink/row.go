package sink

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/sync/reduce"
)

// origin has the values of the headers that the hub adds to an exported message. A missing header is nil.
type origin struct {
	edge, stream, sequence, time []byte
	source, laterSource          []byte // Nats-Stream-Source, from before and after the export
	site                         []byte
}

func originOf(block []byte) (from origin) {
	for key, value := range wire.Headers(block) {
		from.add(key, value)
	}
	return from
}

// add takes the next header. An export adds its headers last, so each of them follows what the edge has added.
func (o *origin) add(key, value []byte) {
	switch string(key) {
	case command.HeaderEdge:
		o.edge, o.source, o.laterSource = value, o.laterSource, nil
	case command.HeaderSite:
		o.site = value
	case command.HeaderStream:
		o.stream = value
	case command.HeaderSequence:
		o.sequence = value
	case command.HeaderTime:
		o.time = value
	case command.HeaderCopied:
		o.sequence = nil
	case stream.HeaderScheduler:
		*o = origin{} // a firing has inherited them
	case stream.HeaderStreamSource:
		o.laterSource = value
	}
}

// exporter returns the name of the edge, or that of the site through which its message has come.
func (o *origin) exporter() []byte {
	if o.site != nil && bytes.HasPrefix(o.edge, o.site) {
		return o.site
	}
	return o.edge
}

// timeOf returns [Row.Time].
func (o *origin) timeOf(m *storage.Message) time.Time {
	// An edge's time fits into Unix nanoseconds. A forged one may not, nor into the destination.
	t, err := time.Parse(time.RFC3339Nano, string(o.time))
	if err == nil && time.Unix(0, t.UnixNano()).Equal(t) {
		return t.UTC()
	}
	return time.Unix(0, m.Time).UTC()
}

// identifies reports whether the headers name one message of an edge.
func (o *origin) identifies() bool { return o.edge != nil && o.sequence != nil && o.time != nil }

// NewRow converts a message. The row shares no memory with it.
func NewRow(m *storage.Message) Row {
	from, headers := splitHeaders(m.Header)
	stored := time.Unix(0, m.Time).UTC()
	content := slices.Concat(m.Data, m.Header)
	r := Row{
		Time:    from.timeOf(m),
		ID:      idOf(m, &from),
		Edge:    text(from.edge),
		Subject: text([]byte(m.Subject)),
		Payload: content[:len(m.Data):len(m.Data)],
		header:  content[len(m.Data):],
		JSON:    fitsJSONB(m.Data),
		Headers: headers,
		Seq:     m.Seq,
		Stored:  stored,
		summary: reduce.IsSummary(m.Header),
	}
	if !r.JSON {
		r.Repaired = repairJSONB(r.Payload)
	}
	r.exporter = r.Edge
	if from.site != nil {
		r.exporter = text(from.exporter())
	}
	r.Place = Place{Seq: m.Seq, Time: m.Time}
	if from.identifies() {
		seq, _ := strconv.ParseUint(string(from.sequence), 10, 64) // a forged one may count as 0
		r.Place = Place{
			Edge:    r.Edge,
			Stream:  text(from.stream),
			Seq:     seq,
			Time:    r.Time.UnixNano(),
			source:  text(from.source),
			relayed: from.laterSource != nil,
		}
	}
	return r
}

// Data returns the JSON for the column data, or nil.
func (r *Row) Data() []byte {
	if r.JSON {
		return r.Payload
	}
	return r.Repaired
}

// idOf returns a message's ID. Destinations store it, so the algorithm must never change.
func idOf(m *storage.Message, from *origin) [16]byte {
	b := make([]byte, 0, 256)
	if from.identifies() {
		b = append(b, 'e')
		// The name of the edge's stream is left out. Stored messages may lack it.
		for _, value := range [][]byte{from.edge, from.sequence, from.time} {
			b = appendField(b, value)
		}
		// A client that publishes a message again may keep its origin headers, and add one of its own.
		for key, value := range wire.Headers(m.Header) {
			if stream.FromPublisher(key) {
				b = appendField(appendField(b, key), value)
			}
		}
		b = appendField(b, nil) // ends the list, because no key is empty
	} else {
		b = append(b, 'h')
		b = binary.BigEndian.AppendUint64(b, m.Seq)
		b = binary.BigEndian.AppendUint64(b, uint64(m.Time))
	}
	b = append(binary.AppendUvarint(b, uint64(len(m.Subject))), m.Subject...)
	h := sha256.New()
	h.Write(b)
	h.Write(m.Data)
	return [16]byte(h.Sum(b[:0]))
}

func appendField(b, field []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// splitHeaders returns the origin headers, and the publisher's own as a JSON object, or nil. A key
// that occurs more than once has a list of values.
func splitHeaders(block []byte) (from origin, own []byte) {
	var object map[string]any
	for key, value := range wire.Headers(block) {
		from.add(key, value)
		if bytes.HasPrefix(key, []byte("Petiole-")) {
			continue
		}
		if object == nil {
			object = map[string]any{}
		}
		k, v := text(key), text(value)
		switch earlier := object[k].(type) {
		case string:
			object[k] = []string{earlier, v}
		case []string:
			object[k] = append(earlier, v)
		default:
			object[k] = v
		}
	}
	if object != nil {
		own, _ = json.Marshal(object) // cannot fail for strings
	}
	return from, own
}

// text returns b with \xNN in place of NUL and invalid UTF-8, which PostgreSQL refuses.
func text(b []byte) string {
	if IsText(b) {
		return string(b)
	}
	var s strings.Builder
	for len(b) > 0 {
		r, n := utf8.DecodeRune(b)
		if r == 0 || r == utf8.RuneError && n == 1 {
			fmt.Fprintf(&s, `\x%02x`, b[0])
		} else {
			s.Write(b[:n])
		}
		b = b[n:]
	}
	return s.String()
}
