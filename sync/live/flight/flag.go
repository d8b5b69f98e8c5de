// Package flight follows the acknowledged MQTT messages that a link has taken, until they have arrived.
//
// The count of what a connection has lost needs the memory of both ends. So a sender marks on its disk that such
// messages are in flight. If it finds the mark at a start, or the peer has forgotten the connection, it reports that
// messages may have been lost.
package flight

import (
	"sync"
	"time"

	"petiole/internal/jetstream/lifecycle"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
	"petiole/sync/live/traffic"
)

const flightKey = "in-flight" // in traffic.MetaBucket

const (
	// LandAfter is how long a peer that answers needs at most to get a message that has left the queue.
	LandAfter = 10 * time.Second
	// unmarkEvery is the least time between two removals of the mark, which spares the flash.
	unmarkEvery = time.Minute
)

// Flag is the mark of one program. Its methods do not block, except for Flush.
type Flag struct {
	meta   traffic.Meta // may be nil
	unsure func()       // may be nil

	saving lifecycle.Lock // orders the writes, which may wait for a cluster; taken before mu

	mu       sync.Mutex // is taken last
	open     int
	marked   bool
	unmarked time.Time
	timer    *time.Timer
}

// Flight stands for the acknowledged messages of a connection or a hold, until they have arrived or are counted.
type Flight struct {
	mark *Flag
	once sync.Once
}

// Restore reports the mark of the last run.
func (m *Flag) Restore(meta traffic.Meta, unsure func()) {
	m.meta, m.unsure = meta, unsure
	if meta == nil {
		return
	}
	_ = meta.ForEach(traffic.MetaBucket, flightKey, func(string, []byte) error { // the callers log a damaged database
		m.marked = true
		return nil
	})
	if m.marked {
		m.Report()
		m.mu.Lock()
		defer m.mu.Unlock()
		m.saveAfter(time.Second) // after the report is on disk
	}
}

// Report reports that an unknown number of messages may have been lost.
func (m *Flag) Report() {
	if m.unsure != nil {
		m.unsure()
	}
}

// Begin opens a flight, and sets the mark in the background.
func (m *Flag) Begin() *Flight {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open++
	if !m.marked {
		m.saveAfter(0)
	}
	return &Flight{mark: m}
}

// End takes effect once. known says that each message has arrived or is counted. f may be nil.
func (f *Flight) End(known bool) {
	if f == nil {
		return
	}
	f.once.Do(func() {
		m := f.mark
		if !known {
			m.Report()
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.open--
		if m.open == 0 {
			m.saveAfter(max(time.Until(m.unmarked.Add(unmarkEvery)), time.Second))
		}
	})
}

// saveAfter schedules a flush. The caller holds m.mu.
func (m *Flag) saveAfter(delay time.Duration) {
	if m.timer != nil {
		m.timer.Reset(delay)
	} else if m.meta != nil {
		m.timer = time.AfterFunc(delay, m.Flush)
	}
}

// Flush makes the mark say whether a flight is open.
func (m *Flag) Flush() {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	was, is := m.marked, m.open > 0
	m.marked = is
	if was && !is {
		m.unmarked = time.Now()
	}
	m.mu.Unlock()
	if was == is || m.meta == nil {
		return
	}
	kv := metadb.KV{Key: flightKey}
	if is {
		kv.Value = []byte{1}
	}
	err := m.meta.Put(traffic.MetaBucket, kv)
	if err == nil {
		return
	}
	if is && vfs.IsNoSpace(err) { // a crash would leave no trace of these messages
		m.Report()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.marked = was // the next flight tries again
}
