package deliver

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"petiole/internal/jetstream/service"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// This file gives a new import's subscribers the retained values from before the start of delivery. It stores no
// progress: a topic that has a value is skipped, so a second pass repeats nothing.

// restoration is the progress of one pass.
type restoration struct {
	listed bool
	seqs   []uint64 // the messages that remain, in ascending order
}

// restores reports whether retained values are due. Without MQTT they wait, and other messages pass.
func (d *deliverer) restores() bool { return d.term.tally.Restore && d.set.o.Retained() != nil }

// nextRestored is [deliverer.next] for the retained values through the sequence passed. waiting is the cursor's page.
func (d *deliverer) nextRestored(ctx context.Context, spec *Spec, waiting service.Page, passed uint64) (_ *batch, more bool, _ error) {
	r := &d.term.restoration
	switch {
	case r.listed && len(r.seqs) == 0:
		d.term.tally.Restore = false
		return nil, true, nil
	case len(waiting.Msgs) == 0 && d.stream.CopyPosition(d.stream.SharedConfig().Mirror).Through < passed:
		return nil, false, nil // the import may still lack the latest values
	}
	if !r.listed {
		latest := latestValues{}
		err := d.stream.View(func(store storage.Store, _ sync.Locker) error {
			return store.Scan(1, latest.add)
		})
		if err != nil {
			return nil, false, err
		}
		r.seqs, r.listed = latest.through(passed), true
	}
	b, settled, err := d.loadValues(spec, service.Page{Epochs: waiting.Epochs}, r.seqs, d.room)
	if err != nil {
		return nil, false, err
	}
	if fits, err := d.fits(ctx, spec, b); !fits {
		return nil, true, err
	}
	if err := d.keepLocalValues(b); err != nil {
		return nil, false, err
	}
	r.seqs = r.seqs[settled:]
	return b, true, nil
}

// loadValues fills an empty page with the first of seqs. It returns their batch, and how many sequences that settles.
func (d *deliverer) loadValues(spec *Spec, page service.Page, seqs []uint64, room service.Room) (_ *batch, settled int, _ error) {
	err := d.stream.View(func(store storage.Store, _ sync.Locker) error {
		most := min(len(seqs), max(room.Msgs, 1))
		for size := uint64(0); settled < most && size <= room.Bytes; settled++ {
			if m, err := store.Load(seqs[settled]); err == nil {
				page.Msgs = append(page.Msgs, m)
				size += m.Size()
			} else if !errors.Is(err, storage.ErrNotFound) {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	b := d.newBatch(spec, page, true)
	b.stored = nil // the cursor is beyond them
	b.items = slices.DeleteFunc(b.items, func(it item) bool {
		_, expired := AppendHeader(nil, it.Message, d.set.o.Now())
		return it.done || expired || len(it.Data) == 0
	})
	return b, settled, nil
}

// latestValues has the sequence and the header of each subject's latest retained message.
type latestValues map[string]storage.Message

// add takes a stream's messages in order. It returns true, so that a scan goes on.
func (l latestValues) add(m storage.Message) bool {
	if !broker.AsksToRetain(m.Header) {
		return true
	}
	s, replaced := swapOf(m.Header)
	superseded := replaced && s.fromSuccessor(m.Subject, l[m.Subject].Header)
	if !superseded {
		l[strings.Clone(m.Subject)] = storage.Message{Seq: m.Seq, Header: bytes.Clone(m.Header)}
	}
	return true
}

// through returns the sequences up to last, in ascending order.
func (l latestValues) through(last uint64) (seqs []uint64) {
	for _, m := range l {
		if m.Seq <= last {
			seqs = append(seqs, m.Seq)
		}
	}
	slices.Sort(seqs)
	return seqs
}

// keepLocalValues finishes the items of b whose topics have a retained message here.
func (d *deliverer) keepLocalValues(b *batch) (err error) {
	for i := 0; i < len(b.items) && err == nil; i++ {
		_, b.items[i].done, err = d.retainedHeader(b.items[i].subject)
	}
	return err
}
