package service

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/space"
)

// An import removes most old messages only after it has stored the new ones. This file keeps an
// import going that has no room for both.

const (
	// bucketGrace is how long an imported bucket waits for room before it removes messages early,
	// which can leave a key without a value. After an outage the exports' backlog often fills the
	// store for a while.
	bucketGrace = time.Minute
	// roomRetry is how often an import without room fetches its next batch again. The hub may have
	// removed the message that did not fit.
	roomRetry = 10 * time.Minute
)

// noRoomError says that an import cannot store its next message.
type noRoomError struct {
	size  int // of that message, in bytes
	limit string
}

func (e *noRoomError) Error() string {
	if e.limit == OwnLimit {
		return "the import has no room for the hub's messages within its max_bytes: raise that, or filter the import"
	}
	return "the import has no room for the hub's messages, because it leaves the rest of " + e.limit +
		" to this edge's own: free some space, raise the limit, or filter the import"
}

// LacksRoom reports whether err says that an import cannot store its next message.
func LacksRoom(err error) bool { return errors.As(err, new(*noRoomError)) }

// OwnLimit names the limit that the link's settings give to one import.
const OwnLimit = "max_bytes"

// room returns by how many bytes the import may grow, and names the tightest limit. A result of want
// or more may be too low.
func (d *driver) room(want int64) (room int64, limit string) {
	d.r.Lock()
	if !d.closed {
		d.r.MeasureLocked() // count the last batch
	}
	d.r.Unlock()
	return d.env.ImportRoom(d.r, want)
}

// checkRoom returns an error if the stream has no room for msgs. Like a mirror, an import evicts
// only the messages of an export's keep.
func (d *driver) checkRoom(msgs []command.CopyMsg) error {
	size := 0
	for i := range msgs {
		size += copySize(&msgs[i])
	}
	if d.r.Config().Import != nil {
		size += len(msgs) * recordOverhead
		switch room, limit := d.room(int64(size)); {
		case d.r.Unsettled():
			return api.ErrInsufficientResources
		case size == 0 || room < int64(size) && d.needsNoRoom(msgs):
			return nil
		case room < int64(size):
			return &noRoomError{size, limit}
		}
	}
	if refused := d.intake.checkSpace(size); refused != nil {
		return refused
	}
	return nil
}

// recordOverhead is the most that a message counts beyond its contents; see [storage.Message.Size].
const recordOverhead = 34

// needsNoRoom reports whether the import does not grow by storing msgs, because
// they replace older messages of their subjects.
func (d *driver) needsNoRoom(msgs []command.CopyMsg) bool {
	if d.diskShort() {
		return false
	}
	growth, seen := 0, map[string]bool{}
	for i := range msgs {
		m := &msgs[i]
		growth += copySize(m) + recordOverhead
		if s, ok := d.r.Store.Subject(m.Subject); ok && s.First < m.Floor && !seen[m.Subject] {
			if old, err := d.r.Store.Load(s.First); err == nil { // a message that cannot be read counts as freeing nothing
				growth -= len(old.Subject) + len(old.Header) + len(old.Data) + recordOverhead
			}
		}
		seen[m.Subject] = true
	}
	return growth <= 0
}

func (d *driver) diskShort() bool { return d.env.Space.Short.Load() || d.env.Space.Full.Load() }

// mayMakeRoom reports whether an import that cannot store its next message should call makeRoom.
func (d *driver) mayMakeRoom() bool {
	if d.fullSince.IsZero() {
		d.fullSince = time.Now()
	}
	return !d.r.Config().ImportsBucket() || time.Since(d.fullSince) >= bucketGrace
}

// makeRoom reads only the hub's removals, until the message that did not fit has room, or the hub has
// removed half of what the import lacks. A rebuild also takes room from the stream that it replaces.
func (d *driver) makeRoom(full *noRoomError) error {
	size := int64(full.size)
	fits := func() bool {
		room, _ := d.room(size)
		return room >= size
	}
	giveWay := func() {
		d.mu.Lock()
		lag, whole := d.lag, d.size
		d.mu.Unlock()
		if err := d.env.Reclaimer.GiveWay(d.r, lag, whole, size); err != nil {
			d.report(err)
		}
	}
	giveWay()
	if fits() {
		return nil
	}
	d.report(full)
	ctx, cancel := context.WithCancel(d.ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	defer d.env.Feeds.Watch(cancel)()
	watching.Go(func() { // other streams may free space while the feed is idle
		defer cancel()
		for since := time.Now(); time.Since(since) < roomRetry; {
			if !retry.Sleep(ctx, space.Retry) || fits() {
				return
			}
			if d.linked() { // without the hub, the old stream is all that clients have
				giveWay()
			}
		}
	})

	req := d.request()
	req.RemovalsOnly = true
	req.Room = func() int64 {
		room, _ := d.room(math.MaxInt64)
		return room
	}
	feed, err := d.env.Feeds.Open(ctx, req)
	if err != nil {
		return err
	}
	defer feed.Close()
	defer d.attach(feed)()
	d.mu.Lock()
	mostLag := d.lag
	d.mu.Unlock()
	for first := true; !fits(); first = false {
		b, err := feed.Next(ctx)
		if err != nil {
			return err
		}
		if len(b.Msgs) > 0 {
			return errors.New("the hub has sent messages to an import that asked only for removals")
		}
		if first || b.First > d.r.Store.State().First || len(b.Drop) > 0 { // a new count alone is not worth a record
			if err := d.store(ctx, &b.Copy); err != nil {
				return err
			}
		}
		d.mu.Lock()
		d.lag, d.size = b.Pending, b.Size
		d.mu.Unlock()
		feed.Confirm(d.pos)
		mostLag = max(mostLag, b.Pending)
		if b.Pending <= mostLag/2 { // not after each removal: a try costs a batch on the line
			break
		}
	}
	return nil
}
