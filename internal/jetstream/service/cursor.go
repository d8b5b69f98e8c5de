package service

import (
	"errors"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/history"
	"petiole/storage"
)

// Cursor is a deliverer's access to its consumer. It ends with the term, or with the consumer.
type Cursor struct {
	d *Delivery
	c *liveConsumer
}

// Page is what a cursor sees at one moment.
type Page struct {
	Msgs   []storage.Message // the oldest that wait
	Epochs history.List      // in which they were first stored
	// Missing counts the messages that the stream has ever had, and that are neither passed nor waiting. It rises when
	// the stream removes a waiting one. It means nothing for an import.
	Missing uint64
}

var errPaused = errors.New("its consumer " + api.DeliverConsumer + " is paused: run `nats consumer resume`")

// Cursor returns the cursor of the stream's deliverer.
func (d *Delivery) Cursor() Cursor { return Cursor{d, d.consumer(api.DeliverConsumer)} }

func (k Cursor) checkLocked() error {
	switch {
	case k.d.closed || k.d.paused || k.d.r.Damage() != nil:
		return api.ErrClusterNotAvail
	case k.c == nil || k.c.deleted:
		return api.ErrConsumerNotFound
	case k.c.backlogged():
		return api.ErrInsufficientResources
	}
	return nil
}

// Peek reads up to n messages, and stops after the one that reaches size bytes. It does not move the cursor.
func (k Cursor) Peek(n int, size uint64) (p Page, err error) {
	r := k.d.r
	release, err := r.Pin()
	if err != nil {
		return p, err
	}
	defer release()
	r.Lock()
	defer r.Unlock()
	if err := k.checkLocked(); err != nil {
		return p, err
	}
	m, cfg := k.c.m, r.Config()
	info := m.Info(k.d.env.Clock.Moment())
	switch {
	case info.Paused:
		return p, errPaused
	case m.Starved():
		return p, api.ErrImportIncomplete
	case cfg.Import == nil:
		last := r.Store.State().Last
		p.Epochs, p.Missing = r.Machine.Copies().Epochs(""), last-min(last, r.Machine.Unused()+info.Delivered.Consumer+m.Unpassed())
	case cfg.Import.Local.Damaged:
		return p, api.ErrImportDamaged
	default:
		p.Epochs = r.Machine.Copies().Epochs(cfg.Mirror.Key())
	}
	err = m.Peek(func(msg storage.Message) bool {
		p.Msgs, size = append(p.Msgs, msg), size-min(size, msg.Size())
		return len(p.Msgs) < n && size > 0
	})
	if len(p.Msgs) > 0 { // the next call meets the error again
		err = nil
	}
	return p, errors.Join(err, k.checkLocked())
}

// Pass moves the cursor beyond the first messages of a page. The record is written with the next commit.
func (k Cursor) Pass(msgs []storage.Message) error {
	k.d.r.Lock()
	defer k.d.r.Unlock()
	err := k.checkLocked()
	if err == nil {
		k.d.input(k.c, func(now time.Time) { k.c.m.Pass(now, msgs) })
	}
	return err
}
