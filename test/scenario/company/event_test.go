package company

import (
	"slices"
	"time"
)

// cause is a kind of event.
type cause string

// The causes that the manual names as exceptions to its promises.
const (
	lineCut   cause = "cut" // of the machine's lines; includes a reset of its connections
	lineSlow  cause = "slow line"
	diskSlow  cause = "slow disk"
	diskFull  cause = "full disk"
	stopped   cause = "stop"
	crashed   cause = "crash" // a kill or a power cut; also precedes a restore or a replacement
	clockLeap cause = "clock leap"
	backedUp  cause = "backup"
	restored  cause = "restore"     // begins when the backup began; in a cluster only unreplicated streams go back
	replaced  cause = "replacement" // begins with the history, because all of the store is gone
	revoked   cause = "revocation"
	drained   cause = "drain"
	limited   cause = "budget" // the shop may learn of its beginning and its end much later
	replanned cause = "plan"
	reloaded  cause = "reload"
)

// event is something that has happened to a machine.
type event struct {
	cause       cause
	at          *machine
	from, until time.Time // until is zero while it lasts
	way         string    // of a cut: "both", "in" or "out"; of a clock's leap: "back" or ""; of a restore: "image" or ""
}

// begin records an event, and returns the function that ends it.
func (c *company) begin(why cause, at *machine) (end func()) { return c.began(why, at, time.Now()) }

func (c *company) began(why cause, at *machine, from time.Time) (end func()) {
	return c.record(&event{cause: why, at: at, from: from})
}

func (c *company) record(e *event) (end func()) {
	c.mu.Lock()
	c.events = append(c.events, e)
	c.mu.Unlock()
	c.each(func(_ string, a activity) { a.notice(e) })
	return func() {
		c.logf("END of the %s at %s", e.cause, e.at.Name)
		c.mu.Lock()
		defer c.mu.Unlock()
		e.until = time.Now()
	}
}

// during reports whether an event with one of the causes has hit one of the machines between from and
// until. Any goroutine may call it.
func (c *company) during(from, until time.Time, at []*machine, causes ...cause) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.events, func(e *event) bool {
		return slices.Contains(causes, e.cause) && slices.Contains(at, e.at) && !e.from.After(until) && (e.until.IsZero() || !e.until.Before(from))
	})
}

// ever is [company.during] for the whole history so far.
func (c *company) ever(at []*machine, causes ...cause) bool {
	return c.during(time.Time{}, time.Now(), at, causes...)
}

// now is [company.during] for one machine and this instant.
func (c *company) now(at *machine, causes ...cause) bool {
	return c.during(time.Now(), time.Now(), []*machine{at}, causes...)
}

// imageUndid reports whether a disk image may have undone what a shop stored between from and until. If
// the hub never heard of that, no ledger can count it (docs/reference/exports.md, "The ledger").
func (c *company) imageUndid(shop *machine, from, until time.Time) bool {
	return slices.ContainsFunc(c.eventsOf(restored), func(e *event) bool {
		return e.at == shop && e.way == "image" && !e.from.After(until) && !e.until.Before(from)
	})
}

// ends lists a shop and the nodes of its hub.
func (c *company) ends(shop *machine) []*machine { return append([]*machine{shop}, c.hubs...) }
