package command

import (
	"encoding/binary"
	"time"

	"petiole/internal/base/varint"
)

// Hold makes a stream keep an export's messages until the hub has stored them, or ends that. It
// records how far the hub has got, which decides the messages that may be removed.
//
// A stream has at most one hold for each To, and a new record replaces it. Through never exceeds what a hub has
// acknowledged or the export leaves out. It may fall, as when the hub was restored. Holds are in the stream's log, so a
// replay removes the same messages.
//
// Only the node's exports propose holds, in package sync/export and its driver. Clients cannot.
type Hold struct {
	To       string // identifies the export: the name of its stream at the hub
	Through  uint64 // the hub has durably stored all messages up to this sequence
	Rules    HoldRules
	Subjects []string // exported subjects; empty: all subjects of the stream
}

// HoldRules are the flags that define how an export affects its stream's retention.
type HoldRules uint64

const (
	// HoldLimits prevents the stream's limits and max_age from removing messages that the hub does
	// not have yet. A full stream then refuses new messages.
	HoldLimits HoldRules = 1 << 0
	// HoldFrees removes a message as soon as no export of the stream needs it any more.
	HoldFrees HoldRules = 1 << 1
	// HoldEnds makes the stream stop keeping messages for the export, because the export no longer
	// exists.
	HoldEnds HoldRules = 1 << 2
	// HoldOutbox makes a work queue treat a message as consumed once the hub has it, unless a
	// consumer still needs it.
	HoldOutbox HoldRules = 1 << 3
	// HoldYields marks a keep duration that nobody has configured. Its messages are evicted before
	// those of other exports. It has no effect on a replay.
	HoldYields HoldRules = 1 << 6
	// HoldExceeds lets the stream exceed its age, count and size while the hub lacks its oldest message.
	// That excess can be evicted. Buckets and memory streams ignore it.
	HoldExceeds HoldRules = 1 << 7

	holdEvicts       HoldRules = 1 << 4 // the record is an encoded Evict command; see Evict.AppendTo
	holdEvictsUnsent HoldRules = 1 << 5
	holdEvictsExcess HoldRules = 1 << 8

	// keepShift is the bit offset in HoldRules at which the keep duration (see [HoldKeep]) is
	// stored, in seconds.
	keepShift = 16
)

// HoldKeep returns the rule that keeps a message for d after the hub has stored it. d is rounded up
// to whole seconds.
func HoldKeep(d time.Duration) HoldRules {
	if d <= 0 {
		return 0
	}
	return HoldRules((min(d, maxKeep)-1)/time.Second+1) << keepShift
}

// maxKeep limits the keep duration, so that adding it to a time cannot overflow.
const maxKeep = 100 * 365 * 24 * time.Hour

// Keep returns how long a message is kept after the hub has stored it.
func (r HoldRules) Keep() time.Duration {
	return time.Duration(min(r>>keepShift, HoldRules(maxKeep/time.Second))) * time.Second
}

// Evict frees space by removing the oldest messages that exports allow to be dropped.
type Evict struct {
	Bytes  uint64 // number of bytes to free
	Unsent bool   // also drop unsent messages of a drop_oldest export, not only messages that the hub already has
	Excess bool   // also drop the unsent messages by which the stream exceeds its limits; see HoldExceeds
}

// AppendTo appends the record to dst. It is encoded as a Hold record with HoldEnds and an empty
// export name.
func (c Evict) AppendTo(dst []byte) []byte {
	h := Hold{Through: c.Bytes, Rules: HoldEnds | holdEvicts}
	if c.Unsent {
		h.Rules |= holdEvictsUnsent
	}
	if c.Excess {
		h.Rules |= holdEvictsExcess
	}
	return h.AppendTo(dst)
}

// Evict returns the eviction that the record encodes, and reports whether it encodes one.
func (c *Hold) Evict() (Evict, bool) {
	evict := Evict{Bytes: c.Through, Unsent: c.Rules&holdEvictsUnsent != 0, Excess: c.Rules&holdEvictsExcess != 0}
	return evict, c.Rules&holdEvicts != 0
}

// AppendTo appends the record to dst.
func (c *Hold) AppendTo(dst []byte) []byte { return c.AppendBody(append(dst, byte(KindHold))) }

// AppendBody appends the fields of the record to dst.
func (c *Hold) AppendBody(dst []byte) []byte {
	dst = appendBytes(dst, c.To)
	dst = binary.AppendUvarint(dst, c.Through)
	dst = binary.AppendUvarint(dst, uint64(c.Rules))
	dst = binary.AppendUvarint(dst, uint64(len(c.Subjects)))
	for _, s := range c.Subjects {
		dst = appendBytes(dst, s)
	}
	return dst
}

// Decode reads a record.
func (c *Hold) Decode(b []byte) error {
	r := newReader(b, KindHold)
	rest, ok := c.DecodeBody(r.Rest())
	if r.Failed() || !ok || len(rest) > 0 {
		return malformed(KindHold)
	}
	return nil
}

// DecodeBody reads what AppendBody wrote, and returns what follows it.
func (c *Hold) DecodeBody(b []byte) (rest []byte, ok bool) {
	r := varint.NewReader(b)
	*c = Hold{To: r.Text(), Through: r.Uint(), Rules: HoldRules(r.Uint())}
	for n := r.Uint(); n > 0 && !r.Failed(); n-- {
		c.Subjects = append(c.Subjects, r.Text())
	}
	return r.Rest(), !r.Failed()
}
