package postgres

import (
	"encoding/binary"
	"math"
	"time"

	"petiole/hub/sinks/sink"
)

// The OIDs of the element types, from pg_type.
const (
	booleanOID     = 16
	byteaOID       = 17
	bigintOID      = 20
	textOID        = 25
	timestamptzOID = 1184
	uuidOID        = 2950
	jsonbOID       = 3802
)

const (
	textFormat   = 0
	binaryFormat = 1
	jsonbVersion = 1
	year2000     = 946_684_800_000_000 // PostgreSQL's epoch, in Unix microseconds
)

// arrays holds the parameters of [insertRows]. Their memory is reused.
type arrays struct{ time, id, edge, subject, data, raw, headers, seq, stored array }

// encode returns the parameters for rows, valid until the next call. Refused rows take their form. dataOID
// is that of jsonb, or that of text if the server must not parse the data yet.
func (a *arrays) encode(rows []sink.Row, refused map[[16]byte]form, dataOID uint32) [][]byte {
	n := len(rows)
	a.time.reset(timestamptzOID, n)
	a.id.reset(uuidOID, n)
	a.edge.reset(textOID, n)
	a.subject.reset(textOID, n)
	a.data.reset(dataOID, n)
	a.raw.reset(byteaOID, n)
	a.headers.reset(jsonbOID, n)
	a.seq.reset(bigintOID, n)
	a.stored.reset(timestamptzOID, n)
	for i := range rows {
		r := refused[rows[i].ID].apply(&rows[i])
		a.time.addTime(r.Time)
		a.id.addBytes(r.ID[:])
		if r.Edge == "" {
			a.edge.addNull()
		} else {
			a.edge.addBytes([]byte(r.Edge))
		}
		a.subject.addBytes([]byte(r.Subject))
		if data := r.Data(); data != nil && dataOID == textOID {
			a.data.addBytes(data)
		} else {
			a.data.addJSONB(data)
		}
		if r.JSON {
			a.raw.addNull()
		} else {
			a.raw.addBytes(r.Payload)
		}
		a.headers.addJSONB(r.Headers)
		a.seq.addBigint(r.Seq)
		a.stored.addTime(r.Stored)
	}
	return [][]byte{a.time, a.id, a.edge, a.subject, a.data, a.raw, a.headers, a.seq, a.stored}
}

// encodeKeys returns the arrays of [findUnusual].
func (a *arrays) encodeKeys(rows []sink.Row) [][]byte {
	a.time.reset(timestamptzOID, len(rows))
	a.id.reset(uuidOID, len(rows))
	a.seq.reset(bigintOID, len(rows))
	for i := range rows {
		a.time.addTime(rows[i].Time)
		a.id.addBytes(rows[i].ID[:])
		a.seq.addBigint(rows[i].Seq)
	}
	return [][]byte{a.time, a.id, a.seq}
}

// encodeIDs returns the arrays of [findSuspects].
func (a *arrays) encodeIDs(rows []*sink.Row) [][]byte {
	a.seq.reset(bigintOID, len(rows))
	a.subject.reset(textOID, len(rows))
	a.headers.reset(jsonbOID, len(rows))
	for _, r := range rows {
		a.seq.addBigint(r.Seq)
		a.subject.addBytes([]byte(r.Subject))
		a.headers.addJSONB(r.Headers)
	}
	return [][]byte{a.seq, a.subject, a.headers}
}

// encodeContents returns the further arrays of [findDuplicates].
func (a *arrays) encodeContents(rows []*sink.Row, refused map[[16]byte]form) [][]byte {
	a.edge.reset(textOID, len(rows))
	a.data.reset(jsonbOID, len(rows))
	a.raw.reset(byteaOID, len(rows))
	a.id.reset(uuidOID, len(rows))
	a.time.reset(timestamptzOID, len(rows))
	for _, r := range rows {
		a.edge.addBytes([]byte(r.Edge))
		if r.JSON && refused[r.ID] == plainForm {
			a.data.addJSONB(r.Payload)
		} else {
			a.data.addNull()
		}
		a.raw.addBytes(r.Payload)
		a.id.addBytes(r.ID[:])
		a.time.addTime(r.Time)
	}
	return [][]byte{a.edge, a.data, a.raw, a.id, a.time}
}

// array is a one-dimensional array in PostgreSQL's binary format. Each element follows its length.
type array []byte

func (a *array) reset(oid uint32, length int) {
	if cap(*a) > 2*batchBytes {
		*a = nil // do not keep the room of one huge message
	}
	*a = (*a)[:0]
	const dimensions, hasNulls, lowerBound = 1, 1, 1
	for _, word := range []uint32{dimensions, hasNulls, oid, uint32(length), lowerBound} {
		a.addWord(word)
	}
}

func (a *array) addWord(w uint32) { *a = binary.BigEndian.AppendUint32(*a, w) }

func (a *array) addNull() { a.addWord(math.MaxUint32) }

func (a *array) addBytes(b []byte) {
	a.addWord(uint32(len(b)))
	*a = append(*a, b...)
}

func (a *array) addBoolean(b bool) {
	value := []byte{0}
	if b {
		value[0] = 1
	}
	a.addBytes(value)
}

func (a *array) addBigint(n uint64) {
	a.addWord(8)
	*a = binary.BigEndian.AppendUint64(*a, n)
}

func (a *array) addTime(t time.Time) { a.addBigint(timestamp(t)) }

// timestamp returns a time in the binary format.
func timestamp(t time.Time) uint64 { return uint64(t.UnixMicro() - year2000) }

// addJSONB adds NULL if text is empty.
func (a *array) addJSONB(text []byte) {
	if len(text) == 0 {
		a.addNull()
		return
	}
	a.addWord(uint32(1 + len(text)))
	*a = append(append(*a, jsonbVersion), text...)
}
