package command

import (
	"encoding/binary"
	"time"

	"petiole/internal/varint"
)

// Hold says how far a hub has the stream, by which messages may go, or ends that.
type Hold struct {
	To       string // the export: its stream at the hub
	Through  uint64 // the hub has everything up to here, and no power cut takes it from it
	Rules    HoldRules
	Subjects []string // exported; none: all that the stream has
}

// HoldRules tell what an export asks of its stream.
type HoldRules uint64

const (
	// HoldLimits: limits and age remove nothing that the hub does not have; messages
	// for which there is no room are refused.
	HoldLimits HoldRules = 1 << 0
	// HoldFrees: what all holds of the stream let go is removed.
	HoldFrees HoldRules = 1 << 1
	// HoldEnds: there is no such export any more.
	HoldEnds HoldRules = 1 << 2
	// HoldOutbox: a work queue treats a delivered message as consumed, unless a consumer waits for it.
	HoldOutbox HoldRules = 1 << 3

	holdEvicts       HoldRules = 1 << 4 // see Evict
	holdEvictsUnsent HoldRules = 1 << 5

	// keepShift is where the seconds of HoldKeep begin. Older versions ignore these bits.
	keepShift = 16
)

// HoldKeep returns the rule that keeps a message for d after its delivery, rounded up to seconds.
func HoldKeep(d time.Duration) HoldRules {
	if d <= 0 {
		return 0
	}
	return HoldRules((min(d, maxKeep)-1)/time.Second+1) << keepShift
}

// maxKeep leaves room to add a keep to a time.
const maxKeep = 100 * 365 * 24 * time.Hour

// Keep returns how long a message stays after its delivery.
func (r HoldRules) Keep() time.Duration {
	return time.Duration(min(r>>keepShift, HoldRules(maxKeep/time.Second))) * time.Second
}

// Evict makes room by removing the oldest messages that exports can spare.
type Evict struct {
	Bytes  uint64 // how much to remove
	Unsent bool   // messages of a drop_oldest export may go, too; otherwise only kept copies
}

// AppendTo appends the record to dst. The record ends a hold without a name, so an older version
// replays it as a no-op.
func (c Evict) AppendTo(dst []byte) []byte {
	h := Hold{Through: c.Bytes, Rules: HoldEnds | holdEvicts}
	if c.Unsent {
		h.Rules |= holdEvictsUnsent
	}
	return h.AppendTo(dst)
}

// Evict returns the eviction that the record stands for, if it is one.
func (c *Hold) Evict() (Evict, bool) {
	return Evict{Bytes: c.Through, Unsent: c.Rules&holdEvictsUnsent != 0}, c.Rules&holdEvicts != 0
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
