package files

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"time"

	"petiole/hub/sinks/sink"
)

// maxIDs bounds the memory for finding repeats, at 16 bytes each. Tests lower it.
var maxIDs = 8_000_000

type id = [16]byte

func compareIDs(a, b id) int { return bytes.Compare(a[:], b[:]) }

// idCache has the IDs of some files. It is dropped with each snapshot of the marks.
type idCache struct {
	files  map[uint64]string // by number: why the file is damaged, or ""
	ids    []id
	sorted bool
}

func (c *idCache) has(x id) bool {
	if !c.sorted {
		slices.SortFunc(c.ids, compareIDs)
		c.sorted = true
	}
	_, found := slices.BinarySearchFunc(c.ids, x, compareIDs)
	return found
}

// newRows returns the rows of b that are no repeats. It adds an event to b if some of them may be.
func (d *Directory) newRows(ctx context.Context, b *sink.Batch) (rows []*sink.Row, _ error) {
	h := &d.head.History
	found := map[id]bool{} // the rows below their marks, and whether a file has them
	skip := h.Older        // no file up to this snapshot has any of them
	for i := range b.Rows {
		row := &b.Rows[i]
		if wide, _ := h.Marks.overlap(&row.Place); h.Marks.covers(&row.Place, wide) {
			found[row.ID] = d.cache.has(row.ID)
			if !found[row.ID] && h.Older.Marks.covers(&row.Place, wide) {
				skip = snapshot{}
			}
		}
	}
	flaw, err := d.search(ctx, found, &skip)
	if err != nil {
		return nil, err
	}
	e := sink.Event{Time: b.Position.Time, Kind: sink.Repeats}
	for i := range b.Rows {
		row := &b.Rows[i]
		if found[row.ID] {
			continue
		}
		found[row.ID] = true // a batch can have a row twice
		rows = append(rows, row)
		if _, wide := h.Marks.overlap(&row.Place); flaw != "" && h.Marks.covers(&row.Place, wide) {
			e.First, e.Last = cmp.Or(e.First, row.Seq), row.Seq
			e.Count++
		}
	}
	if e.Count > 0 {
		e.Text = fmt.Sprintf("the files may have %s twice: the sink could not check all earlier rows, because %s; in queries, take one row for each id",
			e.Messages(), flaw)
		b.Report(e)
	}
	return rows, nil
}

// search looks for the IDs that are not found yet in the files after a snapshot, from the newest down.
// It returns why it may have missed some, or "". After an error, the cache spares it the files that it has read.
func (d *Directory) search(ctx context.Context, found map[id]bool, after *snapshot) (flaw string, _ error) {
	wanted := 0
	for _, ok := range found {
		if !ok {
			wanted++
		}
	}
	if wanted == 0 {
		return "", nil
	}
	files, err := d.listFiles(after.Time.AddDate(0, 0, -1).Format(time.DateOnly)) // the clock may have gone back
	if err != nil {
		return "", err
	}
	next := d.head.File.Number
	for _, f := range slices.Backward(files) {
		if f.Number > next || f.Number <= after.File {
			continue
		}
		if f.Number < next {
			flaw = fmt.Sprintf("file number %d is gone", next)
		}
		next = f.Number - 1
		if _, loaded := d.cache.files[f.Number]; !loaded && len(d.cache.ids) >= maxIDs {
			return fmt.Sprintf("it searches only %d rows", maxIDs), nil
		}
		ids, err := d.load(ctx, f)
		if err != nil {
			return "", err
		}
		flaw = cmp.Or(d.cache.files[f.Number], flaw)
		for _, x := range ids {
			if ok, sought := found[x]; sought && !ok {
				found[x] = true
				wanted--
			}
		}
		if wanted == 0 {
			return "", nil
		}
	}
	if next > after.File {
		flaw = fmt.Sprintf("file number %d is gone", next)
	}
	return flaw, nil
}

// load adds a file to the cache, and returns the IDs that it has added.
func (d *Directory) load(ctx context.Context, f dataFile) ([]id, error) {
	c := &d.cache
	if _, loaded := c.files[f.Number]; loaded {
		return nil, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("new rows wait while the sink searches the files for repeats, which it continues by itself: %w", err)
	}
	file, err := d.disk.Open(d.public(f.name()), false)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	ids, err := decodeIDs(io.NewSectionReader(file, 0, math.MaxInt64), fileRows)
	damage := ""
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return nil, fmt.Errorf("the sink cannot read a file that it must search for repeats (if that lasts, move it away): %w", err)
	} else if err != nil {
		damage = fmt.Sprintf("%s is damaged (%v)", f.name(), err)
	}
	if c.files == nil {
		c.files = map[uint64]string{}
	}
	c.files[f.Number] = damage
	c.ids = append(c.ids, ids...)
	c.sorted = false
	return ids, nil
}
