package files

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
)

const periodsFile = privateDir + "/periods.json"

// ReadPeriods implements [sink.Destination]. A damaged file has no periods, so the sink writes it again.
func (d *Directory) ReadPeriods(context.Context) (sink.Periods, error) {
	var content bytes.Buffer
	if err := d.copyPeriods(&content); err != nil {
		return nil, err
	}
	var rows []sink.PeriodRow
	if json.Unmarshal(content.Bytes(), &rows) != nil {
		rows = nil
	}
	return sink.PeriodsOf(rows), nil
}

// HasPeriods implements [sink.Destination]. It compares the whole file.
func (d *Directory) HasPeriods(_ context.Context, all sink.Periods, _ completeness.Interval) (bool, error) {
	stored, wanted := sha256.New(), sha256.New()
	err := errors.Join(d.copyPeriods(stored), encodePeriods(wanted, all))
	return bytes.Equal(stored.Sum(nil), wanted.Sum(nil)), err
}

// copyPeriods copies the file, if there is one.
func (d *Directory) copyPeriods(w io.Writer) error {
	f, err := d.disk.Open(d.public(periodsFile), false)
	if err == nil {
		defer f.Close()
		_, err = io.Copy(w, io.NewSectionReader(f, 0, math.MaxInt64))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		explain(&err)
		return fmt.Errorf("%w: %w", sink.ErrNoPeriods, err)
	}
	return nil
}

// WritePeriods implements [sink.Destination]. It is a commit that replaces the whole file.
func (d *Directory) WritePeriods(ctx context.Context, p sink.Position, all, _ sink.Periods) (sink.Position, error) {
	return d.commit(ctx, &sink.Batch{Position: p}, all)
}

// encodePeriods writes an array with one row on each line.
func encodePeriods(w io.Writer, all sink.Periods) error { return all.Encode(w, "\n") }
