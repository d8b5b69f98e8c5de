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

// Written counts the bytes that a store has written since it was created, which is a measure of
// flash wear. It is saved after every 64 MiB of log and at a clean stop. A crash loses the count
// since the last save.
type Written struct {
	Since    time.Time `json:"since"`    // when counting began
	Messages uint64    `json:"messages"` // bytes of messages stored in file streams, counted as for limits
	Log      uint64    `json:"log"`      // bytes written to the write-ahead log, including padding
	// Files is the bytes of the pages that checkpoints and compactions of streams wrote.
	Files uint64 `json:"files"`
}

// Amplification returns the number of bytes written per byte of messages, or 0 if there were no
// messages.
func (w Written) Amplification() float64 {
	if w.Messages == 0 {
		return 0
	}
	return float64(w.Log+w.Files) / float64(w.Messages)
}

const (
	// bucketWritten is the meta database's bucket that holds Written, as JSON under keyWritten.
	bucketWritten = "written"
	keyWritten    = "total"
	// writtenEvery is the number of log bytes between two saves of Written.
	writtenEvery = 64 << 20
)

// writeCounter counts the bytes that the store writes.
type writeCounter struct {
	*resources
	counting        atomic.Bool // off during recovery, whose messages are already counted
	messages, files atomic.Uint64

	base   Written    // the bytes written before this process started
	saveMu sync.Mutex // serializes saves; total does not take it
	saved  Written    // guarded by saveMu
}

// message counts a message that is appended to a stream's store.
func (c *writeCounter) message(size uint64) {
	if c.counting.Load() {
		c.messages.Add(size)
	}
}

func (c *writeCounter) file(bytes int64) { c.files.Add(uint64(bytes)) }

// load reads the totals of earlier processes. Nothing depends on them, so counting restarts at zero
// if they are unreadable.
func (c *writeCounter) load() {
	w, err := ReadWritten(c.meta)
	if err != nil {
		c.log.Warn("the store's write counters are unreadable and restart at zero", "err", err)
	}
	if w.Since.IsZero() {
		w.Since = time.Now().UTC()
	}
	c.base, c.saved = w, w
}

// ReadWritten returns the totals that were last saved in a meta database, or the zero value if
// there are none.
func ReadWritten(meta *metadb.DB) (w Written, err error) {
	b, err := meta.Get(bucketWritten, keyWritten)
	if errors.Is(err, storage.ErrNotFound) {
		return w, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &w)
	}
	if err != nil {
		return Written{}, fmt.Errorf("reading the store's write counters: %w", err)
	}
	return w, nil
}

// total returns the bytes that the store has written since it was created.
func (c *writeCounter) total() Written {
	w := c.base
	w.Messages += c.messages.Load()
	w.Log += c.journal.Stats().Bytes
	w.Files += c.files.Load()
	return w
}

// save saves the totals if the log has grown by at least every bytes since the last save. A full
// disk is not an error: the save is skipped.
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
		return fmt.Errorf("saving the store's write counters: %w", err)
	}
	c.saved = w
	return nil
}
