package export

import "petiole/internal/jetstream/command"

// Hold says how far a hub has a stream's messages, and what the export asks of the stream
// until then.
type Hold = command.Hold

// Holder is a Source that keeps messages until a hub has them.
type Holder interface {
	// Hold returns when that is durable, Confirm at once.
	Hold(*Hold) error
	Confirm(*Hold) error
	// Holds returns what there is.
	Holds() []Hold
	// LostBy returns how many messages of an export limits have removed that the hub lacks,
	// and the sequence of the last one.
	LostBy(to string) (n, last uint64)
	// Keeps reports whether the stream removes messages that consumers are done with.
	Keeps() bool
	// Unconsumed reports whether the stream is a work queue without consumers.
	Unconsumed() bool
	// Refuses reports whether the stream may refuse messages for want of room; held says that it
	// removes none for that which the export wants kept.
	Refuses(held bool) bool
	// Replaces reports whether messages go though no limit of the whole stream is reached:
	// others take their place, or they have a time to live.
	Replaces() bool
}

// Keeper is Sources whose streams ask, before they take messages or have consumers decide what
// stays, which exports want them kept.
type Keeper interface {
	// OnKeep has fn asked until cancel is called.
	OnKeep(fn func(account, stream string) []Hold) (cancel func())
	// OnPressure has fn called before a message is refused for lack of room. fn tells the streams
	// what the hub has, and returns when they know.
	OnPressure(fn func()) (cancel func())
}

// OnFull is what the limits of a stream do to messages that its hub does not have yet.
type OnFull string

// Ways to go on when a stream is full.
const (
	Reject     OnFull = "reject"      // new messages are refused, and none gets too old
	DropOldest OnFull = "drop_oldest" // what is oldest goes, and the edge says so
)

// HoldOf returns what an export of a stream asks of it; false if it goes on as if it were
// not exported.
func HoldOf(h Holder, c *Choice, found *Found) (Hold, bool) {
	hold := c.Hold(found)
	return hold, h.Keeps() || hold.Rules != 0 || len(c.Subjects) > 0
}

// Hold returns what the export asks of the stream found.
func (c *Choice) Hold(found *Found) Hold {
	hold := Hold{To: c.To, Subjects: found.Only, Rules: command.HoldKeep(c.Keep)}
	captured := len(c.Subjects) > 0 && found.Only == nil || found.Captured
	if c.OnFull == Reject || captured && c.OnFull == "" {
		hold.Rules |= command.HoldLimits
	}
	if captured {
		hold.Rules |= command.HoldFrees
	} else if c.Outbox {
		hold.Rules |= command.HoldOutbox
	}
	return hold
}
