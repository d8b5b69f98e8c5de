package deliver

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// This file gives a hub's retained messages the values from before its `deliver` was first turned on. No subscriber
// gets them as news. The work alternates with the delivery in small steps, and stores no progress: a topic that has
// a value is skipped, so a second pass repeats nothing.

const (
	scanPerStep = 8192 // messages; more than a batch has, so that the scan catches up with the delivery
	fillRetry   = 30 * time.Second
)

// filling is the progress of one pass.
type filling struct {
	subjects []string // those of the spec for which it runs
	through  uint64   // later messages are delivered
	scanned  uint64
	latest   latestValues
	missed   string // a stored subject that subjects do not select
	restoration
	retryAt time.Time
}

// fill takes one step, if retained values are due. The delivery has finished the messages through the sequence passed.
// more says whether another step may follow at once. A failure must not hold the delivery up, so it is only logged.
func (d *deliverer) fill(ctx context.Context, spec *Spec, passed uint64) (more bool) {
	f := &d.term.filling
	if spec.isImport() || !d.restores() || time.Now().Before(f.retryAt) {
		return false
	}
	if !slices.Equal(f.subjects, spec.Subjects) {
		*f = filling{subjects: spec.Subjects, through: passed, latest: latestValues{}}
	}
	var err error
	if f.scanned < passed {
		err = d.stream.View(func(store storage.Store, _ sync.Locker) error { return f.scan(store, passed) })
	}
	more = true
	if err == nil && f.scanned >= passed { // no delivered message has cleared a topic unnoticed
		more, err = d.fillNext(ctx, spec)
	}
	if err != nil && ctx.Err() == nil {
		f.retryAt = time.Now().Add(fillRetry)
		d.set.o.Log.Warn("some earlier retained values are still missing; the hub tries again", "account", d.id.Account, "stream", d.id.Name, "err", err)
	}
	return more && err == nil
}

// scan reads on towards the sequence passed.
func (f *filling) scan(store storage.Store, passed uint64) error {
	n := 0
	err := store.Scan(f.scanned+1, func(m storage.Message) bool {
		if m.Seq > passed {
			return false
		}
		_, known := f.latest[m.Subject]
		switch {
		case known, m.Seq <= f.through && subject.MatchesAny(f.subjects, m.Subject):
			f.latest.add(m)
		case f.missed == "":
			f.missed = strings.Clone(m.Subject)
		}
		f.scanned = m.Seq
		n++
		return n < scanPerStep
	})
	if err == nil && n < scanPerStep {
		f.scanned = passed
	}
	return err
}

// fillNext stores the next values, or ends the pass. It waits for the correction of subjects that seem to be a mistake.
func (d *deliverer) fillNext(ctx context.Context, spec *Spec) (more bool, _ error) {
	f := &d.term.filling
	missesAll := len(f.latest) == 0 && f.missed != ""
	if missesAll && spec.Mismatch != nil && spec.Mismatch(f.missed) != nil {
		return false, nil
	}
	if !f.listed {
		f.seqs, f.listed = f.latest.through(f.through), true
	}
	if len(f.seqs) == 0 {
		d.term.tally.Restore = false
		*f = filling{}
		return false, nil
	}
	b, settled, err := d.loadValues(spec, service.Page{}, f.seqs, fullRoom())
	if err != nil {
		return false, err
	}
	b.items = slices.DeleteFunc(b.items, func(it item) bool { return f.latest[it.Subject].Seq != it.Seq })
	for i := range b.items {
		b.items[i].onlyFills(d.id.Account)
	}
	if err := d.keepLocalValues(b); err != nil {
		return false, err
	}
	if err := d.publish(ctx, spec, b); err != nil {
		return false, err
	}
	d.count(b)
	f.seqs = f.seqs[settled:]
	return true, nil
}

// onlyFills makes the item go to the retained messages alone, like a second attempt for that stream. It has no
// producer, because the stream would take it for a repeat after any later message.
func (it *item) onlyFills(account string) {
	it.fills = true
	it.sent = true
	it.producer = broker.Producer{}
	it.lacks = []broker.Lack{{Stream: accounts.StreamID{Account: account, Name: api.MQTTRetained}}}
}
