package app

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/mqtt"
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

// maxLossPause is the longest time between two writes of the record. The first loss is written at once. The
// pauses then double, so that a queue which stays full does not wear the flash.
const maxLossPause = time.Minute

// mqttLosses counts the acknowledged MQTT messages that this node has dropped, also across restarts.
type mqttLosses struct {
	meta *metadb.DB
	disk vfs.FS
	mark string // the path of unsavedLossFile
	log  *slog.Logger
	fail func(error) // ends the process after a failed sync

	saving sync.Mutex // orders the writes; taken before mu
	marked bool       // guarded by saving

	mu    sync.Mutex
	loss  fleet.MQTTLoss
	dirty bool
	timer *time.Timer // set while writes must pause
	pause time.Duration
}

func openMQTTLosses(meta *metadb.DB, disk vfs.FS, dir string, log *slog.Logger, fail func(error)) *mqttLosses {
	l := &mqttLosses{meta: meta, disk: disk, mark: filepath.Join(dir, unsavedLossFile), log: log, fail: fail}
	doc, err := meta.Get(mqttBucket, mqttLossKey)
	if err == nil {
		err = json.Unmarshal(doc, &l.loss)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		log.Warn("the count of dropped MQTT messages cannot be read, and starts from zero", "err", err)
	}
	if _, err := disk.Stat(l.mark); err == nil {
		l.marked = true
		l.record("unsaved", 0)
	}
	return l
}

// add counts one message. It does not block.
func (l *mqttLosses) add(cause mqtt.Drop) { l.record(cause, 1) }

// doubtRoute implements [mqtt.Options.Unsure].
func (l *mqttLosses) doubtRoute() { l.record("route", 0) }

// record counts n messages. 0 stands for an unknown number that may have been lost.
func (l *mqttLosses) record(cause mqtt.Drop, n uint64) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.loss.Recent(now) {
		l.loss = fleet.MQTTLoss{}
	}
	l.loss, l.dirty = fleet.MQTTLoss{Msgs: l.loss.Msgs + n, AtLeast: l.loss.AtLeast || n == 0, Last: now.UTC().Truncate(time.Second), Cause: string(cause)}, true
	if l.timer == nil {
		l.pause, l.timer = 100*time.Millisecond, time.AfterFunc(0, l.tick)
	}
}

func (l *mqttLosses) tick() {
	wrote := l.save()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !wrote && !l.dirty {
		l.timer = nil
		return
	}
	l.timer.Reset(l.pause)
	l.pause = min(2*l.pause, maxLossPause)
}

// save writes the record if it has changed, and reports whether it had.
func (l *mqttLosses) save() bool {
	l.saving.Lock()
	defer l.saving.Unlock()
	l.mu.Lock()
	loss, dirty := l.loss, l.dirty
	l.dirty = false
	l.mu.Unlock()
	if !dirty {
		return false
	}
	doc, _ := json.Marshal(loss) // cannot fail: the time is the present
	switch err := l.meta.Put(mqttBucket, metadb.KV{Key: mqttLossKey, Value: doc}); {
	case err == nil && l.marked:
		l.marked = l.disk.Remove(l.mark) != nil
	case err != nil && !errors.Is(err, storage.ErrClosed):
		l.log.Warn("the count of dropped MQTT messages is not saved yet", "err", errors.Join(err, l.markUnsaved()))
		l.mu.Lock()
		l.dirty = true
		l.mu.Unlock()
	}
	return true
}

// markUnsaved makes the next start report a loss. The caller holds l.saving.
func (l *mqttLosses) markUnsaved() error {
	if l.marked {
		return nil
	}
	f, err := l.disk.Open(l.mark, true)
	if err != nil {
		return err
	}
	l.marked = true
	if err := l.disk.SyncDir(filepath.Dir(l.mark)); err != nil {
		l.fail(fmt.Errorf("%w: %w", storage.ErrFailed, err))
	}
	return f.Close()
}

// MQTTLoss returns the losses of MQTT, or nil if there was none in the last day.
func (n *Node) MQTTLoss() *fleet.MQTTLoss {
	if n.mqtt == nil {
		return nil
	}
	l := n.mqtt.losses
	l.mu.Lock()
	defer l.mu.Unlock()
	if loss := l.loss; loss.Recent(time.Now()) {
		return &loss
	}
	return nil
}

// LostAtLink counts an acknowledged message that the link has dropped.
func (n *Node) LostAtLink() {
	if n.mqtt != nil {
		n.mqtt.losses.add("link")
	}
}

// UnsureAtLink records that the link may have lost acknowledged messages, and cannot count them.
func (n *Node) UnsureAtLink() {
	if n.mqtt != nil {
		n.Log.Warn("acknowledged MQTT messages may have been lost: they were on the link when this end or the other stopped, a route to an edge's node broke, or the sessions lost their leader; export or import the subjects that must arrive")
		n.mqtt.losses.record("link", 0)
	}
}

// saveMQTTLosses is called at a stop, before the engine closes.
func (n *Node) saveMQTTLosses() {
	if n.mqtt != nil {
		n.mqtt.losses.save()
	}
}
