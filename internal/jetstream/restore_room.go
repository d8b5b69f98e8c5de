package jetstream

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/space"
	"petiole/internal/natsformat"
)

// maxRestores limits the restores that a server runs at the same time, for all accounts. Each holds
// about 5 MiB. Whatever needs more takes turns; see [natsformat.Room].
const maxRestores = maxTransfers + 8

var errRestores = fmt.Errorf("the server already runs %d restores: wait for one to end", maxRestores)

// restoreBudget is the memory that all restores of a server share.
type restoreBudget struct {
	running, short, long chan struct{}
	queued               atomic.Int64 // bytes of chunks that clients have sent ahead
}

func newRestoreBudget() *restoreBudget {
	return &restoreBudget{running: make(chan struct{}, maxRestores), short: make(chan struct{}, 1), long: make(chan struct{}, 1)}
}

// admit reports whether another restore may begin. If so, the caller must call leave.
func (b *restoreBudget) admit() bool {
	select {
	case b.running <- struct{}{}:
		return true
	default:
		return false
	}
}

func (b *restoreBudget) leave() { <-b.running }

// room is the [natsformat.Room] of one restore.
type room struct {
	ctx         context.Context
	r           *restore
	short, long bool // the restore has that turn
	files       map[*scratch]bool
	size        int64 // of all files
}

func (m *room) take(turn chan struct{}, held *bool) error {
	if *held {
		return nil
	}
	select {
	case turn <- struct{}{}:
		*held = true
		return nil
	case <-m.ctx.Done():
		return m.ctx.Err()
	}
}

func (m *room) ShortTurn() error { return m.take(m.r.budget.short, &m.short) }

func (m *room) LongTurn() error { return m.take(m.r.budget.long, &m.long) }

func (m *room) EndShortTurn() {
	if m.short {
		m.short = false
		<-m.r.budget.short
	}
}

// close removes the files, and ends the turns.
func (m *room) close() {
	for f := range m.files {
		if err := f.Close(); err != nil {
			m.r.log.Warn("a temporary file of a restore remains: delete it", "err", err)
		}
	}
	m.EndShortTurn()
	if m.long {
		m.r.o.returnMemory() // or the next restore would add its memory to the garbage of this one
		<-m.r.budget.long
	}
}

// scratchSlack is how much a restore's files may exceed twice the free quota. nats-server's blocks
// also hold removed messages.
const scratchSlack = 64 << 20

// scratch is a file for a part of a backup. It lies in the hidden stream's directory, so after a
// crash it is removed with that stream.
type scratch struct {
	file *os.File
	room *room
	size int64
}

func (m *room) Scratch() (natsformat.Scratch, error) {
	file, err := os.CreateTemp(m.r.dir.Stream(m.r.hidden.replica.Group), "backup-*.tmp")
	if err != nil {
		return nil, err
	}
	f := &scratch{file: file, room: m}
	m.files[f] = true
	return f, nil
}

// Write leaves as much disk space free as the files have, because the messages will need it.
func (f *scratch) Write(p []byte) (int, error) {
	m, before := f.room, f.room.size
	f.size, m.size = f.size+int64(len(p)), m.size+int64(len(p))
	if before>>20 != m.size>>20 && (!m.r.fitsOnDisk(m.size) || m.size > scratchSlack && !m.r.withinQuota((m.size-scratchSlack)/2)) {
		return 0, api.ErrStorageResourcesExceeded
	}
	n, err := f.file.Write(p)
	if space.IsFull(err) {
		err = api.ErrStorageResourcesExceeded
	}
	return n, err
}

func (f *scratch) ReadAt(p []byte, at int64) (int, error) { return f.file.ReadAt(p, at) }

func (f *scratch) Close() error {
	delete(f.room.files, f)
	f.room.size -= f.size
	return errors.Join(f.file.Close(), os.Remove(f.file.Name()))
}
