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
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// IsDamage reports whether an error affects only one stream's files. That includes a file that
// cannot be mapped. It excludes a failed write or sync, which stops the process.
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

// ErrUnopened wraps the error of an existing file that temporarily cannot be opened; see
// [space.Transient]. Unlike a file that was never created, such a file cannot be rebuilt from the
// log.
var ErrUnopened = errors.New("the stream's file temporarily cannot be opened")

// undamaged reports whether a stream that is offline for this cause is intact, and only waits for
// disk space, memory or a file descriptor.
func undamaged(cause error) bool {
	return space.NoAddresses(cause) || NoRoomForFile(cause) || space.Transient(cause)
}

// Stream is an offline stream.
type Stream struct {
	Record *catalog.Record
	Cause  error // why the stream is offline
	Since  time.Time
	Backlog

	// Only the repair, and the code that rebuilds the stream, use the following fields.
	Create  bool // create the file if it is missing: either the log has all of the stream's records, or the stream restarts empty
	Accept  bool // open the file although it is older than expected, because there is no newer one
	Reports []msgstore.RepairReport
	Donors  []msgstore.Donor // the other replicas of a replicated stream
	// Served calls fn with the store that the stream used while it was online. No checkpoint runs
	// during the call. Served is nil if the stream has not been online since the start, or if that
	// store is closed.
	Served func(fn func(storage.Store) error) error
	// Refuses is set once the stream's subjects have handlers that answer clients' publishes with
	// an error.
	Refuses bool
	// Unanswered identifies, by LSN, the publishers whose messages were committed but not applied.
	// They get their responses when the stream has caught up.
	Unanswered map[storage.LSN]any

	repairing sync.Mutex                         // held during a repair, and while the stream's log records are written to its spill file
	end       atomic.Pointer[context.CancelFunc] // cancels the repair
	last      error                              // the error that the next attempt to salvage the files has to fix
	whole     bool                               // the files have been salvaged, and form a valid store again
	logged    bool                               // a warning about the lack of disk space has been logged

	deleted     atomic.Bool
	quarantined atomic.Pointer[error] // why the stream cannot be repaired
	waiting     atomic.Pointer[wait]  // set while the repair waits for disk space
	ends        []func()              // the callbacks registered with AtEnd
}

// ID returns the stream's account and name.
func (d *Stream) ID() accounts.StreamID { return d.Record.ID() }

// Group returns the stream's group ID.
func (d *Stream) Group() storage.GroupID { return storage.GroupID(d.Record.Group) }

// Quarantined reports whether the stream cannot be repaired, and Waiting whether its repair waits
// for disk space.
func (d *Stream) Quarantined() bool { return d.quarantined.Load() != nil }
func (d *Stream) Waiting() bool     { return d.waiting.Load() != nil }

// Delete marks the stream as deleted and cancels its repair.
func (d *Stream) Delete() {
	d.deleted.Store(true)
	if end := d.end.Load(); end != nil {
		(*end)()
	}
}

// Deleted reports whether the stream is deleted.
func (d *Stream) Deleted() bool { return d.deleted.Load() }

// AtEnd registers fn to be called when the stream comes back online or is deleted.
func (d *Stream) AtEnd(fn func()) { d.ends = append(d.ends, fn) }

// Reason explains why the stream is offline.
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

// Refusal returns the error for requests and publishes to the stream.
func (d *Stream) Refusal() *api.Error {
	if d.Waiting() || undamaged(d.Cause) {
		return api.ErrInsufficientResources
	}
	return api.ErrStreamOfflineReason.With("err", d.Reason())
}

// Close closes the store that the stream used while online, unless a repair has done so. If a
// repair is running, Close first waits for it.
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

// Offline is the set of offline streams. Reads take no lock.
type Offline struct {
	mu      sync.Mutex                                    // serializes changes
	byID    atomic.Pointer[map[accounts.StreamID]*Stream] // copy on write
	byGroup atomic.Pointer[map[storage.GroupID]*Stream]
}

// All returns the offline streams. The map must not be changed.
func (o *Offline) All() map[accounts.StreamID]*Stream {
	if m := o.byID.Load(); m != nil {
		return *m
	}
	return nil
}

// Find returns the offline stream with that ID, or nil.
func (o *Offline) Find(id accounts.StreamID) *Stream { return o.All()[id] }

// Of returns the offline stream with that group ID, or nil.
func (o *Offline) Of(g storage.GroupID) *Stream {
	if m := o.byGroup.Load(); m != nil {
		return (*m)[g]
	}
	return nil
}

// Add adds a stream that has gone offline.
func (o *Offline) Add(d *Stream) {
	o.change(func(byID map[accounts.StreamID]*Stream, byGroup map[storage.GroupID]*Stream) {
		byID[d.ID()], byGroup[d.Group()] = d, d
	})
}

// Remove removes a stream that is back online or deleted, and calls its AtEnd callbacks.
func (o *Offline) Remove(d *Stream) {
	o.change(func(byID map[accounts.StreamID]*Stream, byGroup map[storage.GroupID]*Stream) {
		delete(byID, d.ID())
		delete(byGroup, d.Group())
	})
	for _, fn := range d.ends {
		fn()
	}
	d.ends = nil
}

func (o *Offline) change(fn func(map[accounts.StreamID]*Stream, map[storage.GroupID]*Stream)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	byID, byGroup := map[accounts.StreamID]*Stream{}, map[storage.GroupID]*Stream{}
	maps.Copy(byID, o.All())
	if m := o.byGroup.Load(); m != nil {
		maps.Copy(byGroup, *m)
	}
	fn(byID, byGroup)
	o.byGroup.Store(&byGroup)
	o.byID.Store(&byID)
}
