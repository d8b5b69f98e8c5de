package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"petiole/storage"
	"petiole/storage/metadb"
)

// The backlog of a shared subscription lends messages to members without a persistent session, and removes them from
// the disk. A crash loses those that are not acknowledged yet. So a record says that there are some, and the next start
// reports a doubt.

const mqttLoanKey = "lent"

// keepLoanRecord is how long the record outlasts the last loan, so that short loans do not wear the flash.
const keepLoanRecord = 5 * time.Second

// mqttLoans keeps that record.
type mqttLoans struct {
	meta *metadb.DB
	log  *slog.Logger

	saving sync.Mutex // orders the writes; taken before mu
	saved  bool       // the record exists; guarded by saving

	mu      sync.Mutex
	holders int
	timer   *time.Timer // set while the record exists, or is about to
}

// openMQTTLoans reports the doubt if the last run has ended with loans.
func openMQTTLoans(meta *metadb.DB, log *slog.Logger, losses *journal) *mqttLoans {
	l := &mqttLoans{meta: meta, log: log}
	if _, err := meta.Get(mqttBucket, mqttLoanKey); err == nil {
		log.Warn("acknowledged MQTT messages may have been lost: a member of a shared subscription had them when the server crashed; give all members persistent sessions")
		losses.doubtMQTT("discarded")
		losses.flush()
		l.saved = true
		l.save()
	}
	return l
}

// add implements [mqtt.Options.Lent].
func (l *mqttLoans) add(delta int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holders += delta
	if l.timer == nil {
		l.timer = time.AfterFunc(0, l.tick)
	}
}

func (l *mqttLoans) tick() {
	exists := l.save()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case exists:
		l.timer.Reset(keepLoanRecord)
	case l.holders > 0:
		l.timer.Reset(0)
	default:
		l.timer = nil
	}
}

// save writes or removes the record, and reports whether it should exist.
func (l *mqttLoans) save() (lent bool) {
	l.saving.Lock()
	defer l.saving.Unlock()
	l.mu.Lock()
	lent = l.holders > 0
	l.mu.Unlock()
	if lent == l.saved {
		return lent
	}
	kv := metadb.KV{Key: mqttLoanKey}
	if lent {
		kv.Value = []byte{1}
	}
	switch err := l.meta.Put(mqttBucket, kv); {
	case err == nil:
		l.saved = lent
	case !errors.Is(err, storage.ErrClosed):
		l.log.Warn("the record of unacknowledged shared MQTT messages is not saved yet", "err", err)
	}
	return lent
}

// drainMQTT is called at a stop, after the clients have closed. It waits until the queue has taken back their loans.
func (n *Node) drainMQTT() {
	if n.mqtt == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if n.Engine.Drain(ctx) != nil {
		n.mqtt.loans.add(1) // they may not have returned
	}
	n.mqtt.loans.save()
}
