package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/storage/vfs"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// ErrChecksum says that the hub has sent other bytes, or more, than the manifest names.
var ErrChecksum = errors.New("the hub has sent another program than the signed one")

// errPrefix says that the file's bytes are not the beginning of the program.
var errPrefix = errors.New("the partial download is damaged")

// errBudget says that the budget has shrunk during a download.
var errBudget = errors.New("the budget no longer covers the download")

// interruption is a failure of the link or the hub. The download continues later.
type interruption struct{ error }

const (
	// syncEvery bounds the bytes that cross the line again after a power cut.
	syncEvery = 128 << 10
	// The pause after the hub has refused a request doubles between these limits.
	minPause = 10 * time.Second
	maxPause = 30 * time.Minute
)

// Fetch fills f with the program of that SHA-256 sum and size, and syncs it. It continues after the
// bytes that f has, and waits for the line and the budget. It sets the status's state and reason. The
// error is that of ctx or of f, or [ErrChecksum]. Calls must not overlap.
func (e *Edge) Fetch(ctx context.Context, f vfs.File, sum [sha256.Size]byte, size int64) error {
	var backoff retry.Backoff
	suspect, received := int64(syncEvery+pieceSize), false
	for {
		offset, prefix, err := measure(f, size)
		switch {
		case err != nil:
			return err
		case offset == size && bytes.Equal(prefix, sum[:]):
			return f.Sync()
		case received:
			return ErrChecksum
		}
		l, err := e.awaitBudget(ctx, size-offset)
		if err != nil {
			return err
		}
		err = e.fetchRest(ctx, l, f, fetchRequest{ID: e.requests.Add(1), Sum: sum[:], Offset: offset, Prefix: prefix}, size)
		_, interrupted := errors.AsType[interruption](err)
		switch {
		case err == nil:
			received = true
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errPrefix): // a power cut spoils only the end, so give up little at first
			if err := f.Truncate(max(offset-suspect, 0)); err != nil {
				return err
			}
			suspect = min(2*suspect, size)
		case errors.Is(err, errBudget): // awaitBudget reports it
		case !interrupted:
			return err
		case l.Context().Err() == nil:
			e.setState(fleet.UpgradeWaiting, err.Error())
			retry.SleepOrWake(ctx, backoff.Next(minPause, maxPause), l.Context().Done())
		}
	}
}

// measure cuts f to at most size bytes, and returns its length and SHA-256 sum.
func measure(f vfs.File, size int64) (length int64, sum []byte, err error) {
	length, err = f.Size()
	if err == nil && length > size {
		length, err = size, f.Truncate(size)
	}
	if err != nil {
		return 0, nil, err
	}
	hash := sha256.New()
	_, err = io.Copy(hash, io.NewSectionReader(f, 0, length))
	return length, hash.Sum(nil), err
}

// affords reports whether n bytes take at most half of what the month has left for exports and imports.
func (l *edgeLink) affords(n int64) bool {
	b := l.budget()
	return b == nil || !(&fleet.Budget{Budget: b.Budget, Used: b.Used + plan.Volume(2*n)}).StopsBulk()
}

// awaitBudget returns the connection, once it affords n bytes.
func (e *Edge) awaitBudget(ctx context.Context, n int64) (*edgeLink, error) {
	for {
		l, err := e.awaitLink(ctx)
		if err != nil {
			return nil, err
		}
		if l.affords(n) {
			return l, nil
		}
		e.setState(fleet.UpgradeWaiting, fmt.Sprintf("%v would take more than half of the monthly budget's rest; raise `monthly`, or wait for the next month", plan.Volume(n)))
		retry.SleepOrWake(ctx, time.Minute, l.Context().Done())
	}
}

// download passes the lane of one request to Fetch's goroutine, which alone writes the file.
type download struct {
	id   []byte
	lane chan *frame.Reader // has room for the one lane
	done <-chan struct{}
}

// fetchRest makes one request, and writes the lane's bytes to f.
func (e *Edge) fetchRest(ctx context.Context, l *edgeLink, f vfs.File, q fetchRequest, size int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.Context(), cancel)()
	d := &download{q.encodedID(), make(chan *frame.Reader, 1), ctx.Done()}
	e.mu.Lock()
	e.download = d
	e.mu.Unlock()
	e.setState(fleet.UpgradeFetching, "")
	l.EnableWindow() // otherwise the program would fill the line's queue, ahead of the exports' acknowledgements
	defer l.Notify(endTopic, d.id)
	response, err := l.Request(ctx, fetchTopic, encode(q))
	switch {
	case err != nil:
		return interruption{err}
	case string(response) == prefixDiffers && q.Offset == 0:
		return ErrChecksum
	case string(response) == prefixDiffers:
		return errPrefix
	}
	select {
	case r := <-d.lane:
		return l.receive(r, f, q.Offset, size)
	case <-ctx.Done():
		return interruption{ctx.Err()}
	}
}

// onLane lends a lane to the request that it answers. The session cancels the lane afterwards.
func (e *Edge) onLane(_ transport.ReceiveLane, r *frame.Reader, id []byte) error {
	e.mu.Lock()
	d := e.download
	if d == nil || !bytes.Equal(d.id, id) {
		e.mu.Unlock()
		return nil
	}
	e.download = nil
	e.mu.Unlock()
	r.Handles = func(t frame.Type) bool { return t == frame.TypeProgram }
	d.lane <- r
	<-d.done
	return nil
}

// receive writes the lane's pieces to f, from offset up to size.
func (l *edgeLink) receive(r *frame.Reader, f vfs.File, offset, size int64) error {
	var buf []byte
	for synced := int64(0); offset < size; {
		t, piece, err := r.Next(buf)
		switch {
		case err != nil:
			return interruption{fmt.Errorf("the download was interrupted: %w", err)}
		case len(piece) == 0:
			return interruption{errors.New("the hub has interrupted the download")}
		case t != frame.TypeProgram || int64(len(piece)) > size-offset:
			return ErrChecksum
		}
		if _, err := f.WriteAt(piece, offset); err != nil {
			return err
		}
		buf, offset = piece, offset+int64(len(piece))
		if offset-synced >= syncEvery {
			if err := f.Datasync(); err != nil {
				return err
			}
			synced = offset
		}
		if offset < size && !l.affords(size-offset) {
			return errBudget
		}
	}
	return nil
}
