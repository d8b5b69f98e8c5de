package files

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
)

// Commit implements [sink.Destination].
func (d *Directory) Commit(ctx context.Context, b *sink.Batch) (sink.Position, error) {
	return d.commit(ctx, b, nil)
}

// commit also replaces the periods, unless they are nil.
func (d *Directory) commit(ctx context.Context, b *sink.Batch, periods sink.Periods) (p sink.Position, err error) {
	defer explain(&err)
	if d.head.Token == "" || d.head.Token != b.Position.Token {
		return p, sink.ErrConflict
	}
	reportsMissing := slices.ContainsFunc(b.Events, func(e sink.Event) bool { return e.Kind == sink.Missing })
	if !reportsMissing && d.findMissing() != nil {
		return p, sink.ErrConflict // Open returns the event
	}
	if info, err := d.disk.Stat(d.public("")); err == nil { // otherwise the writes fail
		d.mode = info.Mode()
	}
	rows, err := d.newRows(ctx, b)
	if err != nil {
		return p, err
	}
	next := d.head.after(b, rows, d.options.Now())
	if reportsMissing {
		next.Missing = d.head.File.Number
	}
	if err := d.stage(ctx, &next, rows, b.Events, periods); err != nil {
		d.discard(next.Token)
		return p, conflictIfGone(err)
	}
	oldHead := d.private(d.head.Token + headSuffix)
	if err := d.disk.Rename(oldHead, d.private(next.Token+headSuffix)); err != nil {
		// Over a network, a rename may succeed and yet report an error.
		if _, err := d.disk.Stat(oldHead); err == nil {
			d.discard(next.Token)
		}
		return p, conflictIfGone(err)
	}
	if !next.History.Newer.Time.Equal(d.head.History.Newer.Time) {
		d.cache = idCache{}
	}
	return next.Position, d.complete(next)
}

func conflictIfGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return sink.ErrConflict
	}
	return err
}

// after returns the record that follows r. rows are those of b that are no repeats.
func (r record) after(b *sink.Batch, rows []*sink.Row, now time.Time) record {
	commits, _ := counterOf(r.Token)
	r.History = r.History.after(&r, b, rows, now)
	r.Position = b.Position
	r.Token = newToken(commits + 1)
	r.Repeated += uint64(len(b.Rows) - len(rows))
	for _, row := range rows {
		if row.Data() != nil {
			r.Written++
		} else {
			r.Raw++
		}
	}
	if len(rows) > 0 {
		r.File = dataFile{
			Date:   now.UTC().Format(time.DateOnly),
			Number: r.File.Number + 1,
			First:  rows[0].Seq,
			Last:   rows[len(rows)-1].Seq,
		}
	}
	if len(b.Events) > 0 {
		r.Events = eventFile{r.Events.Number + 1, now.UTC()}
	}
	return r
}

// stage writes the files of a commit durably, under private names.
func (d *Directory) stage(ctx context.Context, next *record, rows []*sink.Row, events []sink.Event, periods sink.Periods) error {
	base := d.private(next.Token)
	if len(rows) > 0 {
		if err := d.write(base+rowsSuffix, func(w io.Writer) error { return encodeRows(ctx, w, rows) }); err != nil {
			return err
		}
	}
	if len(events) > 0 {
		if err := d.write(base+eventsSuffix, func(w io.Writer) error { return encodeEvents(w, events) }); err != nil {
			return err
		}
	}
	if periods != nil {
		if err := d.write(base+periodsSuffix, func(w io.Writer) error { return encodePeriods(w, periods) }); err != nil {
			return err
		}
	}
	if err := d.write(base+positionSuffix, next.encode); err != nil {
		return err
	}
	if err := d.touchHead(); err != nil {
		return err
	}
	return d.disk.SyncDir(d.private(""))
}

// touchHead renews the head's modification time, which a rename keeps. Otherwise a job that removes
// old files would remove the head.
func (d *Directory) touchHead() error {
	f, err := d.disk.Open(d.private(d.head.Token+headSuffix), false)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(headText), 0)
	return cmp.Or(err, f.Close())
}

// discard removes the files of a failed commit, so that retries do not fill the disk.
func (d *Directory) discard(token string) {
	for _, suffix := range []string{positionSuffix, rowsSuffix, eventsSuffix, periodsSuffix} {
		_ = d.disk.Remove(d.private(token + suffix)) // the next commit sweeps what stays
	}
}

// complete makes a commit durable, and then public. Any writer may do that, any number of times.
func (d *Directory) complete(head record) error {
	if err := d.disk.SyncDir(d.private("")); err != nil {
		return err
	}
	if err := d.publish(head.Token+rowsSuffix, head.File.name()); err != nil {
		return err
	}
	if err := d.publish(head.Token+eventsSuffix, head.Events.name()); err != nil {
		return err
	}
	if staged := head.Token + periodsSuffix; !d.gone(d.private(staged)) {
		if err := d.publish(staged, periodsFile); err != nil {
			return err
		}
	}
	d.head = head
	return d.sweep()
}

// publish gives a staged file its public name. It syncs even if there is no such file, because
// another writer may have renamed it and died.
func (d *Directory) publish(staged, name string) error {
	staged, name = d.private(staged), d.public(name)
	if !d.gone(staged) {
		if err := d.mkdir(path.Dir(name)); err != nil {
			return err
		}
		if err := d.disk.Rename(staged, name); err != nil && !d.gone(staged) {
			return err
		}
	}
	return ignoreGone(d.disk.SyncDir(path.Dir(name)))
}

// sweep removes the files of earlier commits and of writers that lost. Files with a higher counter may
// belong to a commit that is under way.
func (d *Directory) sweep() error {
	names, err := d.list(d.private(""))
	current, _ := counterOf(d.head.Token)
	for _, name := range names {
		if n, ours := counterOf(name); ours && n <= current && !strings.HasPrefix(name, d.head.Token) {
			_ = d.disk.Remove(d.private(name)) // the next commit tries again
		}
	}
	return err
}
