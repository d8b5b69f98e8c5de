package files

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"petiole/hub/sink"
)

const periodsFile = privateDir + "/periods.json"

// ReadPeriods implements [sink.Destination]. A damaged file has no periods, so the sink writes it again.
func (d *Directory) ReadPeriods(context.Context) (sink.Periods, error) {
	var content []byte
	f, err := d.disk.Open(d.public(periodsFile), false)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt64))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		explain(&err)
		return nil, fmt.Errorf("%w: %w", sink.ErrNoPeriods, err)
	}
	var rows []sink.PeriodRow
	if json.Unmarshal(content, &rows) != nil {
		rows = nil
	}
	return sink.PeriodsOf(rows), nil
}

// WritePeriods implements [sink.Destination]. It is a commit that replaces the whole file.
func (d *Directory) WritePeriods(ctx context.Context, p sink.Position, all sink.Periods, _ []string) (sink.Position, error) {
	return d.commit(ctx, &sink.Batch{Position: p}, all.Rows(all.Edges()))
}

// encodePeriods writes an array with one row on each line.
func encodePeriods(w io.Writer, rows []sink.PeriodRow) error {
	doc := []byte("[")
	for i := range rows {
		if i > 0 {
			doc = append(doc, ',')
		}
		line, _ := json.Marshal(&rows[i]) // cannot fail for strings and numbers
		doc = append(append(doc, '\n'), line...)
	}
	_, err := w.Write(append(doc, "\n]\n"...))
	return err
}
