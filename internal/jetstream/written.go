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
// flash wear. The counts are saved each time 64 MiB have been written to the log, and at a clean
// stop. A crash loses what was counted since the last save.
type Written struct {
	Since    time.Time `json:"since"`    // when counting began
	Messages uint64    `json:"messages"` // bytes of messages stored in file streams, with sizes computed as for stream limits
	Log      uint64    `json:"log"`      // bytes written to the write-ahead log, including padding
	// Files counts the bytes that checkpoints and compactions have written to the streams' files.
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
	// writtenEvery is how many bytes are written to the log between two saves of the Written
	// counts.
	writtenEvery = 64 << 20
)

// writeCounter counts the bytes that the store writes.
type writeCounter struct {
	*resources
	counting        atomic.Bool // false during recovery, because replayed messages were counted before the restart
	messages, files atomic.Uint64

	base   Written    // the bytes written before this process started
	saveMu sync.Mutex // serializes saves; the method total does not take this lock
	saved  Written    // guarded by saveMu
}

// message counts a message that is appended to a stream's store.
func (c *writeCounter) message(size uint64) {
	if c.counting.Load() {
		c.messages.Add(size)
	}
}

func (c *writeCounter) file(bytes int64) { c.files.Add(uint64(bytes)) }

// load reads the write counts that were saved before this start. If they are unreadable, counting
// restarts at zero, because nothing depends on them.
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

// save saves the write counts if enough has been written to the log since the last save. The
// argument every is that minimum, in bytes. On a full disk the save is skipped without an error.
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
