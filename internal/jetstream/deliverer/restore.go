package deliverer

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"petiole/internal/broker"
	"petiole/internal/jetstream/service"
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
	b, settled, err := d.loadRestored(spec, service.Page{Epochs: waiting.Epochs}, passed)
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

// loadRestored fills an empty page with the next values. It returns their batch, and how many sequences that settles.
func (d *deliverer) loadRestored(spec *Spec, page service.Page, passed uint64) (_ *batch, settled int, _ error) {
	r := &d.term.restoration
	err := d.stream.View(func(store storage.Store, _ sync.Locker) (err error) {
		if !r.listed {
			if r.seqs, err = latestRetained(store, passed); err != nil {
				return err
			}
			r.listed = true
		}
		for size := uint64(0); settled < min(len(r.seqs), max(d.room.Msgs, 1)) && size <= d.room.Bytes; settled++ {
			if m, err := store.Load(r.seqs[settled]); err == nil {
				page.Msgs, size = append(page.Msgs, m), size+m.Size()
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
		_, expired := appendHeader(nil, it.Message, d.set.o.Now())
		return it.done || expired || len(it.Data) == 0
	})
	return b, settled, nil
}

// latestRetained returns the sequence of each subject's latest retained message in ascending order, unless that is after through.
func latestRetained(store storage.Store, through uint64) (seqs []uint64, _ error) {
	latest := map[string]storage.Message{}
	err := store.Scan(1, func(m storage.Message) bool {
		if s, replaced := swapOf(m.Header); broker.AsksToRetain(m.Header) && (!replaced || !s.fromSuccessor(latest[m.Subject].Header)) {
			latest[strings.Clone(m.Subject)] = storage.Message{Seq: m.Seq, Header: bytes.Clone(m.Header)}
		}
		return true
	})
	for _, m := range latest {
		if m.Seq <= through {
			seqs = append(seqs, m.Seq)
		}
	}
	slices.Sort(seqs)
	return seqs, err
}

// keepLocalValues finishes the items of b whose topics have a retained message here.
func (d *deliverer) keepLocalValues(b *batch) (err error) {
	for i := 0; i < len(b.items) && err == nil; i++ {
		_, b.items[i].done, err = d.retainedHeader(b.items[i].subject)
	}
	return err
}
