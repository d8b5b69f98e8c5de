package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
)

// Written is what a store has written in its life, in octets: flash wears by that.
// It is saved every 64 MiB of log and at a stop; what a process wrote between that
// and its being killed is not in it.
type Written struct {
	Since    time.Time `json:"since"`    // when counting began
	Messages uint64    `json:"messages"` // of messages stored in files, as limits count them
	Log      uint64    `json:"log"`      // of the write-ahead log, padding included
	// Files counts the pages that checkpoints and compactions of streams wrote.
	Files uint64 `json:"files"`
}

// Amplification is how many octets were written for one of messages; 0 without
// messages.
func (w Written) Amplification() float64 {
	if w.Messages == 0 {
		return 0
	}
	return float64(w.Log+w.Files) / float64(w.Messages)
}

const (
	// bucketWritten of the meta database has Written, as JSON under keyWritten.
	bucketWritten = "written"
	keyWritten    = "total"
	// writtenEvery is after how many octets of log what has been written is saved.
	writtenEvery = 64 << 20
)

// writeCounter counts the octets that the store writes.
type writeCounter struct {
	*resources
	counting        atomic.Bool // off during recovery, whose messages are already counted
	messages, files atomic.Uint64

	base   Written    // of earlier processes
	saveMu sync.Mutex // one save at a time; whoever asks does not wait for it
	saved  Written    // guarded by saveMu
}

// message counts a message that is appended to a stream's store.
func (c *writeCounter) message(size uint64) {
	if c.counting.Load() {
		c.messages.Add(size)
	}
}

func (c *writeCounter) file(octets int64) { c.files.Add(uint64(octets)) }

// load reads what earlier processes wrote. Nothing depends on it: what
// cannot be read begins anew.
func (c *writeCounter) load() {
	w, err := ReadWritten(c.meta)
	if err != nil {
		c.log.Warn("how much the store has written is counted anew", "err", err)
	}
	if w.Since.IsZero() {
		w.Since = time.Now().UTC()
	}
	c.base, c.saved = w, w
}

// ReadWritten returns what the store of that meta database has written, as far as
// that was saved; the zero Written if nothing was.
func ReadWritten(meta *metadb.DB) (w Written, err error) {
	b, err := meta.Get(bucketWritten, keyWritten)
	if errors.Is(err, storage.ErrNotFound) {
		return w, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &w)
	}
	if err != nil {
		return Written{}, fmt.Errorf("what the store has written: %w", err)
	}
	return w, nil
}

// total returns what the store has written in its life.
func (c *writeCounter) total() Written {
	w := c.base
	w.Messages += c.messages.Load()
	w.Log += c.journal.Stats().Bytes
	w.Files += c.files.Load()
	return w
}

// save saves what has been written, once it is that much more log than the
// last time. For want of room it is not saved.
func (c *writeCounter) save(every uint64) error {
	c.saveMu.Lock()
	defer c.saveMu.Unlock()
	w := c.total()
	if w.Messages == c.saved.Messages || w.Log < c.saved.Log+every {
		return nil
	}
	b, err := json.Marshal(w)
	if err == nil {
		err = c.meta.Put(bucketWritten, metadb.KV{Key: keyWritten, Value: b})
	}
	if space.IsFull(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("saving what the store has written: %w", err)
	}
	c.saved = w
	return nil
}
