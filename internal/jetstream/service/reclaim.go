package service

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
)

// Reclaimer makes room for a new message by evicting messages that exports or imports can spare. Its
// methods wait for the log, and report whether the new message may be stored.
type Reclaimer interface {
	// Quota frees space for n bytes of the stream r. It takes from the streams of one account, or of
	// all accounts if account is empty. The callback fits reports whether the message would fit if
	// the given number of bytes were freed.
	Quota(r *replica.Replica, account string, n int, fits func(freed int64) bool) bool
	// Overrun makes imports give way if the file stream r has exceeded a limit. A burst can, because the limits do not
	// count messages that are still in the log. Overrun does not wait, and the caller may hold r's lock.
	Overrun(r *replica.Replica)
	// Disk frees disk space for n more bytes in a stream's file.
	Disk(r *replica.Replica, n int) bool
	// Copies frees disk space for n more bytes of r by evicting only copies from other streams. It does
	// not decide whether the message may be stored.
	Copies(r *replica.Replica, n int)
	// GiveWay takes room from the import that r is to replace, if that lets r store the msgs messages
	// that it lacks. whole is the size of the hub's stream, and next that of the first message.
	GiveWay(r *replica.Replica, msgs, whole uint64, next int64) error
}

func (in *Intake) reclaimServer(n int) bool {
	memory := in.r.CountsAsMemory
	return in.env.Reclaimer != nil && in.env.Reclaimer.Quota(in.r, "", n, func(freed int64) bool {
		limit, used := in.env.Quota.Bounds(memory)
		return limit <= 0 || used-freed+int64(in.r.Growth(n)) <= limit
	})
}

func (in *Intake) reclaimAccount(n int) bool {
	memory, replicas := in.r.CountsAsMemory, in.r.Config().Replicas
	return in.env.Reclaimer != nil && in.env.Reclaimer.Quota(in.r, in.acc.Name(), n, func(freed int64) bool {
		return in.acc.RoomAfter(memory, replicas, int64(in.r.Growth(n))-freed)
	})
}

// roomOnDisk reports whether n more bytes may be stored although the disk is full or nearly so.
func (in *Intake) roomOnDisk(n int) bool {
	if api.IsMQTTName(in.r.ID.Name) {
		in.reclaimCopies(n)
		return !in.env.Space.Exhausted.Load()
	}
	if in.env.Reclaimer == nil {
		return !in.env.Space.Full.Load()
	}
	return in.env.Reclaimer.Disk(in.r, n)
}

// reclaimCopies makes copies give way on a full disk, before an MQTT stream drops or refuses a message.
func (in *Intake) reclaimCopies(n int) {
	if in.env.Space.Full.Load() && in.env.Reclaimer != nil {
		in.env.Reclaimer.Copies(in.r, n)
	}
}

// relieveLog handles err, the log's refusal of a message of n bytes, and reports whether to try again.
// Another program may have filled the disk since the engine last looked.
func (in *Intake) relieveLog(err error, n int) bool {
	if !space.IsFull(err) || in.env.Space.Full.Load() {
		return false
	}
	in.env.Checkpointer.CheckSpace()
	return in.env.Space.Full.Load() && in.roomOnDisk(n)
}

// LogClocks proposes a record with the current times of the wall clock and the age clock, so that
// the following records can use them.
func (e *Expiry) LogClocks() { e.ages.logClocks(e.env.Clock.Now(), true) }

// Evictable is [stream.Machine.Evictable] for the present time.
func (e *Expiry) Evictable(c command.Evict) (stored int64, ok bool) {
	e.r.Lock()
	defer e.r.Unlock()
	if e.closed {
		return 0, false
	}
	return e.r.Machine.Evictable(c, e.env.Clock.Now().UnixNano())
}

// SpareBytes estimates the size of the messages that stay only for an export's keep.
func (e *Expiry) SpareBytes() int64 {
	e.r.Lock()
	defer e.r.Unlock()
	if e.closed {
		return 0
	}
	return int64(e.r.Machine.Holds().SpareBytes(e.env.Clock.Now().UnixNano()))
}

// Evict removes evictable messages and returns their number. The usage totals are current when it
// returns.
func (e *Expiry) Evict(c command.Evict) (uint64, error) {
	e.LogClocks()
	res, err := e.propose(c.AppendTo(nil))
	if err := proposal.Err(res, err); err != nil {
		return 0, err
	}
	e.r.Lock()
	defer e.r.Unlock()
	if !e.closed {
		e.r.MeasureLocked()
	}
	return res.Removed, nil
}
