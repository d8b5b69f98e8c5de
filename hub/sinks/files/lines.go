package files

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"

	"petiole/hub/sinks/sink"
)

// timeLayout has microseconds, like a table's row. Its fixed width makes times sort as text.
const timeLayout = "2006-01-02T15:04:05.000000Z"

// line is a row in a file. Each line has all fields, so that readers infer the same columns.
type line struct {
	Time    string          `json:"time"`
	ID      string          `json:"id"`
	Edge    *string         `json:"edge"`
	Subject string          `json:"subject"`
	Data    json.RawMessage `json:"data"`
	Raw     []byte          `json:"raw"`
	Headers json.RawMessage `json:"headers"`
	Seq     uint64          `json:"seq"`
	Stored  string          `json:"stored"`
}

func lineOf(r *sink.Row) line {
	id := hex.EncodeToString(r.ID[:])
	l := line{
		Time:    r.Time.Format(timeLayout),
		ID:      id[:8] + "-" + id[8:12] + "-" + id[12:16] + "-" + id[16:20] + "-" + id[20:],
		Subject: r.Subject,
		Data:    r.Data(),
		Headers: r.Headers,
		Seq:     r.Seq,
		Stored:  r.Stored.Format(timeLayout),
	}
	if r.Edge != "" {
		l.Edge = &r.Edge
	}
	switch {
	case r.JSON:
	case r.Payload == nil:
		l.Raw = []byte{} // empty, not null
	default:
		l.Raw = r.Payload
	}
	return l
}

func newEncoder(w io.Writer) *json.Encoder {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	return encoder
}

// compressors are reused, because each takes a megabyte.
var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

func encodeRows(ctx context.Context, w io.Writer, rows []*sink.Row) error {
	zipped := compressors.Get().(*gzip.Writer)
	defer compressors.Put(zipped)
	zipped.Reset(w)
	encoder := newEncoder(zipped)
	for _, r := range rows {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := encoder.Encode(lineOf(r)); err != nil {
			return fmt.Errorf("the sink cannot write the row of message %d: %w", r.Seq, err)
		}
	}
	return zipped.Close()
}

func encodeEvents(w io.Writer, events []sink.Event) error {
	encoder := newEncoder(w)
	for _, e := range events {
		if err := encoder.Encode(e); err != nil {
			return err
		}
	}
	return nil
}

var errNoID = errors.New("a line has no id")

// decodeIDs returns the IDs of a file's rows, at most limit. It holds only the start of each line.
func decodeIDs(r io.Reader, limit int) (ids [][16]byte, _ error) {
	unzipped, err := gzip.NewReader(bufio.NewReaderSize(r, bufferSize))
	if err != nil {
		return nil, err
	}
	lines := bufio.NewReaderSize(unzipped, bufferSize)
	for len(ids) < limit {
		start, err := lines.ReadSlice('\n')
		if len(start) == 0 && errors.Is(err, io.EOF) {
			break
		}
		id, ok := idOf(start)
		for errors.Is(err, bufio.ErrBufferFull) {
			_, err = lines.ReadSlice('\n')
		}
		if err != nil {
			return nil, err
		}
		if !ok {
			return nil, errNoID
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// idOf finds the ID in a line. Only the time precedes it, so no payload can be mistaken for it.
func idOf(line []byte) (id [16]byte, ok bool) {
	_, text, _ := bytes.Cut(line, []byte(`"id":"`))
	text, _, _ = bytes.Cut(text, []byte(`"`))
	text = bytes.ReplaceAll(text, []byte("-"), nil)
	if len(text) != hex.EncodedLen(len(id)) {
		return id, false
	}
	_, err := hex.Decode(id[:], text)
	return id, err == nil
}
