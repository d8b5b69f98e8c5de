package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// IsDamage reports whether an error is about one stream's files alone, be it that they cannot
// be mapped. A write or sync that failed is not: it ends the process.
func IsDamage(err error) bool {
	if errors.Is(err, storage.ErrFailed) {
		return false
	}
	return errors.Is(err, storage.ErrCorrupt) || space.NoAddresses(err) || errors.Is(err, syscall.EIO) || errors.Is(err, command.ErrMalformed)
}

// NoRoomForFile reports whether the creation of a stream's file failed on a full disk. Nothing is
// lost: the log has all records of such a stream.
func NoRoomForFile(err error) bool {
	return errors.Is(err, msgstore.ErrDraftLost) ||
		vfs.IsNoSpace(err) && !IsDamage(err) && !errors.Is(err, storage.ErrFailed) && !errors.Is(err, ErrUnopened)
}

// ErrUnopened wraps the [space.Transient] error of a file that exists. Unlike a file that was never
// created, it cannot be rebuilt from the log.
var ErrUnopened = errors.New("the stream's file does not open for now")

// undamaged reports whether a stream that is offline for this cause needs only room, memory or a descriptor.
func undamaged(cause error) bool {
	return space.NoAddresses(cause) || NoRoomForFile(cause) || space.Transient(cause)
}

// Stream is a stream out of service.
type Stream struct {
	Record *catalog.Record
	Cause  error // why it is out of service
	Since  time.Time
	Backlog

	// What follows is for its repair, and for who rebuilds the stream then.
	Create  bool // the log has all of it, or it begins anew: there may be no file
	Accept  bool // its file is older than it has been, and there is no other
	Reports []msgstore.RepairReport
	// Served calls fn with the store of what served, while nobody checkpoints that. Nil if
	// nothing has served since the start, or the store is closed.
	Served func(fn func(storage.Store) error) error
	// Refuses: who publishes to it is told.
	Refuses bool
	// Unanswered has the tags of publishes that were committed and not applied.
	Unanswered map[storage.LSN]any

	repairing sync.Mutex                         // held by its repair, and by who parks its backlog
	end       atomic.Pointer[context.CancelFunc] // ends its repair
	last      error                              // what is to be repaired
	whole     bool                               // what is intact of its files is a store again
	logged    bool                               // that there is no room

	deleted     atomic.Bool
	quarantined atomic.Pointer[error] // why it cannot be repaired
	waiting     atomic.Pointer[wait]  // for room; its repair is tried again
	ends        []func()              // called when it is not out of service any more
}

// ID returns what the stream is found by.
func (d *Stream) ID() catalog.ID { return d.Record.ID() }

// Group returns the stream's group.
func (d *Stream) Group() storage.GroupID { return storage.GroupID(d.Record.Group) }

// Quarantined reports whether the stream cannot be repaired, and Waiting whether its repair
// waits for room.
func (d *Stream) Quarantined() bool { return d.quarantined.Load() != nil }
func (d *Stream) Waiting() bool     { return d.waiting.Load() != nil }

// Delete says that the stream is deleted, which ends its repair.
func (d *Stream) Delete() {
	d.deleted.Store(true)
	if end := d.end.Load(); end != nil {
		(*end)()
	}
}

// Deleted reports whether the stream is deleted.
func (d *Stream) Deleted() bool { return d.deleted.Load() }

// AtEnd has fn called when the stream is not out of service any more.
func (d *Stream) AtEnd(fn func()) { d.ends = append(d.ends, fn) }

// Reason says why the stream does not serve.
func (d *Stream) Reason() string {
	if w := d.waiting.Load(); w != nil && undamaged(d.Cause) {
		return fmt.Sprintf("its files cannot be opened (%s); it is tried again", w.why)
	} else if w != nil {
		return fmt.Sprintf("its files are damaged, and there is no room to repair them (%s); make room: it is tried again", w.why)
	}
	if why := d.quarantined.Load(); why != nil {
		return fmt.Sprintf("its files are damaged and could not be repaired (%v); see the server's log", *why)
	}
	return fmt.Sprintf("its files are damaged and are being repaired (%v)", d.Cause)
}

// Refusal is what requests and publishes are answered.
func (d *Stream) Refusal() *api.Error {
	if d.Waiting() || undamaged(d.Cause) {
		return api.ErrInsufficientResources
	}
	return api.ErrStreamOfflineReason.With("err", d.Reason())
}

// Close closes the files of what served, if no repair has. It waits for one under way.
func (d *Stream) Close() error {
	d.repairing.Lock()
	defer d.repairing.Unlock()
	return d.close()
}

func (d *Stream) close() error {
	if d.Served == nil {
		return nil
	}
	served := d.Served
	d.Served = nil
	return served(storage.Store.Close)
}

// Offline are the streams out of service. It may be read at any time.
type Offline struct {
	mu      sync.Mutex                             // one change at a time
	byID    atomic.Pointer[map[catalog.ID]*Stream] // replaced, never changed
	byGroup atomic.Pointer[map[storage.GroupID]*Stream]
}

// All returns the streams out of service. The map must not be changed.
func (o *Offline) All() map[catalog.ID]*Stream {
	if m := o.byID.Load(); m != nil {
		return *m
	}
	return nil
}

// Find returns the stream of that name if it is out of service, else nil.
func (o *Offline) Find(id catalog.ID) *Stream { return o.All()[id] }

// Of returns the stream of that group if it is out of service, else nil.
func (o *Offline) Of(g storage.GroupID) *Stream {
	if m := o.byGroup.Load(); m != nil {
		return (*m)[g]
	}
	return nil
}

// Add says that a stream is out of service.
func (o *Offline) Add(d *Stream) {
	o.change(func(byID map[catalog.ID]*Stream, byGroup map[storage.GroupID]*Stream) {
		byID[d.ID()], byGroup[d.Group()] = d, d
	})
}

// Remove says that a stream serves again, or is deleted.
func (o *Offline) Remove(d *Stream) {
	o.change(func(byID map[catalog.ID]*Stream, byGroup map[storage.GroupID]*Stream) {
		delete(byID, d.ID())
		delete(byGroup, d.Group())
	})
	for _, fn := range d.ends {
		fn()
	}
	d.ends = nil
}

func (o *Offline) change(fn func(map[catalog.ID]*Stream, map[storage.GroupID]*Stream)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	byID, byGroup := map[catalog.ID]*Stream{}, map[storage.GroupID]*Stream{}
	maps.Copy(byID, o.All())
	if m := o.byGroup.Load(); m != nil {
		maps.Copy(byGroup, *m)
	}
	fn(byID, byGroup)
	o.byGroup.Store(&byGroup)
	o.byID.Store(&byID)
}
