package reduce

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strconv"

	"petiole/internal/fleet/rule"
)

// The headers of a summary. They do not begin with "Petiole-", because a hub removes those.
const (
	// IDHeader names a window by its first reading. Only a restored edge sends one ID twice.
	IDHeader = "Summary-Id"
	// LastHeader has the sequence of the last reading, if other messages lie between the readings.
	// A summary of tags always has it, because one message may repeat a tag.
	LastHeader = "Summary-Last"

	headerStart = "NATS/1.0\r\n" + IDHeader + ": "
)

// IsSummary tells a summary from a change, by the header of a result.
func IsSummary(header []byte) bool { return bytes.HasPrefix(header, []byte(headerStart)) }

type summaryID [12]byte

// identify returns the ID of the window that m opens under r.key. The stream's UID sets it apart from
// those of other edges, of replaced hardware, and of other streams that have had the subjects.
func (r *Reducer) identify(m *Reading) summaryID {
	b := append(r.text[:0], m.Stream[:]...)
	for _, n := range []uint64{m.Seq, uint64(m.Time), uint64(r.restored)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	r.text = append(b, r.key...)
	digest := sha256.Sum256(r.text)
	return summaryID(digest[:])
}

func (w *window) header(format rule.Format) []byte {
	b := base64.RawURLEncoding.AppendEncode([]byte(headerStart), w.summary[:])
	if w.count > 0 && (format.HasTags() || w.lastSeq != w.seq+w.count-1) {
		b = strconv.AppendUint(append(b, "\r\n"+LastHeader+": "...), w.lastSeq, 10)
	}
	return append(b, "\r\n\r\n"...)
}
