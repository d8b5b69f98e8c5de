package export

import (
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/command"
)

// Hold is a rule that makes a stream keep an export's unsent messages. It says up to which sequence
// the hub has the messages, and how limits treat the later ones.
type Hold = command.Hold

// Holder is a Source that keeps messages until a hub has them.
type Holder interface {
	// Hold sets the rule by which the stream keeps an export's unsent messages, and returns when
	// that is durable. Confirm does the same without waiting.
	Hold(*Hold) error
	Confirm(*Hold) error
	// Holds returns the stream's holds: one for each export whose unsent messages it keeps.
	Holds() []Hold
	// LostBy returns how many of an export's messages the stream's limits removed before the hub
	// had them, and the sequence of the last one.
	LostBy(to string) (n, last uint64)
	// Keeps reports whether the stream has work-queue or interest retention.
	Keeps() bool
	// Unconsumed reports whether the stream is a work queue without consumers.
	Unconsumed() bool
	// Refuses reports whether the stream may refuse new messages when it is full. Pass true for
	// held if the export forbids the stream's limits to remove unsent messages.
	Refuses(held bool) bool
	// Replaces reports whether the stream removes messages before any stream-wide limit is reached,
	// because newer ones replace them or their TTL expires.
	Replaces() bool
}

// Keeper is implemented by Sources whose streams call back to learn which unsent messages they must
// keep for exports (their holds). A stream calls back before it stores messages or lets consumers
// remove any.
type Keeper interface {
	// OnKeep registers fn to supply a stream's holds, until cancel is called.
	OnKeep(fn func(account, stream string) []Hold) (cancel func())
	// OnExport registers fn to report whether a stream exports a subject, until cancel is called.
	// The stream then does not store messages on that subject that came from the hub. sent is false if
	// the hub gets only summaries. fn must not block.
	OnExport(fn func(account, stream string, subject []byte) (selected, sent bool)) (cancel func())
	// OnPressure registers fn to be called before a message is refused or evicted for lack of room. fn must
	// tell the streams how far the hub has their messages, so that they can free space, and return
	// when they have applied that.
	OnPressure(fn func()) (cancel func())
}

// HoldOf returns the hold with which a stream must keep the export's unsent messages. The result is
// false if the stream needs no hold.
func HoldOf(h Holder, c *SubjectExport, found *Location) (Hold, bool) {
	hold := c.Hold(found)
	return hold, h.Keeps() || hold.Rules != 0 || len(c.Subjects) > 0 || plan.IsRawRow(c.To)
}

// Hold returns the rule by which the stream in found must keep the export's unsent messages.
func (c *SubjectExport) Hold(found *Location) Hold {
	hold := Hold{To: c.To, Subjects: found.Only}
	captured := len(c.Subjects) > 0 && found.Only == nil || found.Captured || c.Results
	if captured {
		hold.Rules = command.HoldFrees | command.HoldKeep(c.CaptureKeep())
	} else {
		hold.Rules = command.HoldKeep(c.Keep.Value())
	}
	if ofRule := c.Results || c.Unreduced || plan.IsRawRow(c.To); captured && ofRule && c.Keep == "" {
		hold.Rules |= command.HoldYields
	}
	switch {
	case c.OnFull == plan.Reject, c.OnFull == "" && captured:
		hold.Rules |= command.HoldLimits
	case c.OnFull == "" && !plan.HasKeys(c.Stream):
		hold.Rules |= command.HoldExceeds
	}
	if c.Outbox && !captured {
		hold.Rules |= command.HoldOutbox
	}
	return hold
}
