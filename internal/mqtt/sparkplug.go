package mqtt

import (
	"bytes"
	"encoding/binary"
	"iter"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// This file does what Sparkplug 3.0 asks of a "Sparkplug Aware" server. Sparkplug's topics have the
// form spBv1.0/GROUP/TYPE/NODE, and those of devices end in a further level.

const (
	// sparkplugPrefix begins the subjects of Sparkplug's topics.
	sparkplugPrefix = "spBv1//0."
	// certificates begins the subjects on which the server retains births.
	certificates = mqttsession.Certificates
)

// sparkplugType returns the message type in a Sparkplug subject, and the number of levels after it.
// It returns nil for any other subject.
func sparkplugType(subject []byte) (kind []byte, levels int) {
	rest, ok := bytes.CutPrefix(subject, []byte(sparkplugPrefix))
	if !ok {
		return nil, 0
	}
	dot := []byte(".")
	_, rest, _ = bytes.Cut(rest, dot)
	kind, _, _ = bytes.Cut(rest, dot)
	return kind, bytes.Count(rest, dot)
}

func isBirth(subject []byte) bool {
	kind, levels := sparkplugType(subject)
	return levels == 1 && string(kind) == "NBIRTH" || levels == 2 && string(kind) == "DBIRTH"
}

func isNodeDeath(subject []byte) bool {
	kind, levels := sparkplugType(subject)
	return levels == 1 && string(kind) == "NDEATH"
}

// CertificateSubjects yields the subjects of births, each with the destination of a subject transform that
// describes the server's copies.
func CertificateSubjects() iter.Seq2[string, string] {
	return func(yield func(source, destination string) bool) {
		_ = yield(sparkplugPrefix+"*.NBIRTH.*", certificates+sparkplugPrefix+"$1.NBIRTH.$2") &&
			yield(sparkplugPrefix+"*.DBIRTH.*.*", certificates+sparkplugPrefix+"$1.DBIRTH.$2.$3")
	}
}

var certificateHeader = wire.AppendHeader(nil, mqttheader.Retain, "1")

// publishCertificate publishes and retains a copy of a birth that the client has published. An
// application that starts later finds each node's metrics there, without asking for new births.
func (c *conn) publishCertificate(birth *wire.Event) {
	c.client.Wait(func() {
		c.acc.PublishChecked(&wire.Event{Subject: append([]byte(certificates), birth.Subject...), Header: certificateHeader, Data: birth.Data})
	})
}

// withTimestamp returns a Sparkplug payload with its timestamp set to now. A node writes its death
// when it connects, so the original has the time of the connection. A payload that is not a message
// of Protocol Buffers stays as it is.
func withTimestamp(payload []byte, now time.Time) []byte {
	if len(payload) == 0 {
		return payload // it may be meant to clear a retained message
	}
	const timestampKey = 1 << 3 // field 1, a varint: milliseconds since 1970
	stamped := binary.AppendUvarint([]byte{timestampKey}, uint64(now.UnixMilli()))
	for rest := payload; len(rest) > 0; {
		key, size := protobufField(rest)
		if size == 0 {
			return payload
		}
		if key != timestampKey {
			stamped = append(stamped, rest[:size]...)
		}
		rest = rest[size:]
	}
	return stamped
}

// protobufField returns the key of the first field in b, and the field's whole size. The size is 0
// if the field is malformed.
func protobufField(b []byte) (key uint64, size int) {
	key, size = binary.Uvarint(b)
	if size <= 0 || key>>3 == 0 {
		return 0, 0
	}
	switch value, n := binary.Uvarint(b[size:]); {
	case key&7 == 0 && n > 0: // a varint
		size += n
	case key&7 == 1:
		size += 8
	case key&7 == 2 && n > 0 && value <= uint64(len(b)): // a length, and that many bytes
		size += n + int(value)
	case key&7 == 5:
		size += 4
	default:
		return 0, 0
	}
	if size > len(b) {
		return 0, 0
	}
	return key, size
}
