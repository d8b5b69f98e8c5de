package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
)

// The place of the record in the meta database.
const (
	mqttBucket  = "mqtt"
	mqttLossKey = "loss"
)

// unsavedLossFile is in the store while the record cannot be written. It is empty, so it fits on a full disk.
const unsavedLossFile = "mqtt-loss"

// The least and the longest time between two writes of the record. The first change is written at once. The
// pauses then double, so that a queue which stays full does not wear the flash.
const minJournalPause, maxJournalPause = 100 * time.Millisecond, time.Minute

// journalRecord is the stored journal. A stored one may have only the sum of MQTT's losses.
type journalRecord struct {
	*fleet.MQTTLoss
	health.Journal
}

// journal keeps the node's [health.Journal] across restarts. A node without a store has none, and no events.
type journal struct {
	meta *metadb.DB
	disk vfs.FS
	mark string // the path of unsavedLossFile
	log  *slog.Logger
	fail func(error) // ends the process after a failed sync

	saving sync.Mutex // orders the writes; taken before mu
	marked bool       // guarded by saving

	mu      sync.Mutex
	entries health.Journal
	dirty   bool
	lost    bool        // a loss of MQTT is among the unsaved changes
	timer   *time.Timer // set while writes must pause
	pause   retry.Backoff
}

func openJournal(meta *metadb.DB, disk vfs.FS, dir string, log *slog.Logger, fail func(error)) *journal {
	var stored journalRecord
	doc, err := meta.Get(mqttBucket, mqttLossKey)
	if err == nil {
		err = json.Unmarshal(doc, &stored)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		log.Warn("the count of dropped MQTT messages and the acknowledgements cannot be read, and start from zero", "err", err)
	}
	stored.Upgrade()
	if old := stored.MQTTLoss; old != nil && len(stored.Events) == 0 {
		stored.Record(mqttEvent(*old))
	}
	j := &journal{meta: meta, disk: disk, mark: filepath.Join(dir, unsavedLossFile), log: log, fail: fail, entries: stored.Journal}
	if _, err := disk.Stat(j.mark); err == nil {
		j.marked = true
		j.doubtMQTT("unsaved")
	}
	return j
}

// record counts an event. It does not block.
func (j *journal) record(c health.Condition) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries.Record(c)
	j.lost = j.lost || c.Code == health.MQTTLost
	j.changedLocked()
}

// RecordEvent counts an event that its component does not store. It does not block. The node must have a store.
func (n *Node) RecordEvent(c health.Condition) { n.journal.record(c) }

// acknowledge adds acknowledgements. It does not block.
func (j *journal) acknowledge(acks health.Acks) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries.Acknowledge(acks)
	j.changedLocked()
}

// acks returns the acknowledgements. j may be nil.
func (j *journal) acks() health.Acks {
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.entries.Acks
}

// events returns the events that have not ended. j may be nil.
func (j *journal) events() health.List {
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.entries.Conditions(time.Now())
}

// conditions returns the events, but for the losses of MQTT. The status has their sum.
func (j *journal) conditions() health.List {
	return j.events().Filter(func(c health.Condition) bool { return c.Code != health.MQTTLost })
}

func (j *journal) changedLocked() {
	j.dirty = true
	if j.timer == nil {
		j.pause, j.timer = 0, time.AfterFunc(0, j.tick)
	}
}

func (j *journal) tick() {
	wrote := j.flush()
	j.mu.Lock()
	defer j.mu.Unlock()
	if !wrote && !j.dirty {
		j.timer = nil
		return
	}
	j.timer.Reset(j.pause.Next(minJournalPause, maxJournalPause))
}

// flush is save for callers that can only log an error.
func (j *journal) flush() bool {
	changed, err := j.save()
	if err != nil && !errors.Is(err, storage.ErrClosed) {
		j.log.Warn("a count of lost messages or an acknowledgement is not saved yet", "err", err)
	}
	return changed
}

// save writes the record if it has changed, and reports whether it had.
func (j *journal) save() (changed bool, err error) {
	j.saving.Lock()
	defer j.saving.Unlock()
	j.mu.Lock()
	entries, dirty, lost := health.Journal{Events: slices.Clone(j.entries.Events), Acks: j.entries.Acks}, j.dirty, j.lost
	j.dirty, j.lost = false, false
	j.mu.Unlock()
	if !dirty {
		return false, nil
	}
	doc, _ := json.Marshal(journalRecord{sumMQTT(entries.Events), entries}) // cannot fail: the times are the present, or come from JSON
	err = j.meta.Put(mqttBucket, metadb.KV{Key: mqttLossKey, Value: doc})
	switch {
	case err == nil && j.marked:
		j.marked = j.disk.Remove(j.mark) != nil
	case err != nil && !errors.Is(err, storage.ErrClosed):
		if lost {
			err = errors.Join(err, j.markUnsaved())
		}
		j.mu.Lock()
		j.dirty, j.lost = true, j.lost || lost
		j.mu.Unlock()
	}
	return true, err
}

// markUnsaved makes the next start report a loss. The caller holds j.saving.
func (j *journal) markUnsaved() error {
	if j.marked {
		return nil
	}
	f, err := j.disk.Open(j.mark, true)
	if err != nil {
		return err
	}
	j.marked = true
	if err := j.disk.SyncDir(filepath.Dir(j.mark)); err != nil {
		j.fail(fmt.Errorf("%w: %w", storage.ErrFailed, err))
	}
	return f.Close()
}
