package sink

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"strconv"
	"time"

	"petiole/internal/fleet/completeness"
)

// digest covers all periods, in the form that stored positions have.
func (all Periods) digest() string {
	h := sha256.New()
	_ = all.Encode(h, "") // a hash takes everything
	return hex.EncodeToString(h.Sum(nil)[:12])
}

// Encode writes the JSON array of all rows, with lineBreak before each row and before the end. It gives the bytes
// of package json, but allocates nothing for a row, because each write of the periods encodes them all.
func (all Periods) Encode(w io.Writer, lineBreak string) error {
	out, texts := bufio.NewWriter(w), quoter{"": "null"}
	row, separator := []byte("["), ""
	for _, edge := range all.Edges() {
		name, _ := json.Marshal(edge) // cannot fail for a string
		for i := range all[edge] {
			row = append(append(row, separator...), lineBreak...)
			row = texts.appendRow(row, name, &all[edge][i])
			_, _ = out.Write(row) // Flush returns the error
			row, separator = row[:0], ","
		}
	}
	_, _ = out.Write(append(row, lineBreak+"]\n"...))
	return out.Flush()
}

// quoter has the JSON of the texts that it has seen.
type quoter map[string]string

func (q quoter) quote(text string) string {
	quoted, ok := q[text]
	if !ok {
		doc, _ := json.Marshal(text) // cannot fail for a string
		quoted = string(doc)
		q[text] = quoted
	}
	return quoted
}

// appendRow appends a [PeriodRow]. edge is in JSON.
func (q quoter) appendRow(b, edge []byte, p *completeness.Period) []byte {
	b = append(append(b, `{"edge":`...), edge...)
	b = appendTime(append(b, `,"since":`...), p.Since, `"-infinity"`)
	b = appendTime(append(b, `,"until":`...), p.Until, `"infinity"`)
	b = append(append(b, `,"state":`...), q.quote(string(p.State))...)
	b = append(append(b, `,"cause":`...), q.quote(string(p.Cause))...)
	b = append(b, `,"missing":`...)
	if p.Missing != nil {
		b = strconv.AppendInt(b, int64(*p.Missing), 10)
	} else {
		b = append(b, "null"...)
	}
	b = append(append(b, `,"closed_by":`...), q.quote(p.By)...)
	b = appendTime(append(b, `,"closed_at":`...), p.At, "null")
	b = append(append(b, `,"reason":`...), q.quote(p.Reason)...)
	return append(b, '}')
}

func appendTime(b []byte, t time.Time, zero string) []byte {
	if t.IsZero() {
		return append(b, zero...)
	}
	return append(t.UTC().AppendFormat(append(b, '"'), timeLayout), '"')
}
