// Package introduced lists the version of the cluster protocol that has introduced each ability. A cluster uses an
// ability once all its nodes have that version. Release 0.2 has version 1.
//
// The settings of plans from 0.5 on have their versions in [petiole/internal/fleet/plan.Release].
package introduced

// The abilities of 0.3.
const (
	Copies    = 2 // mirrors and sources
	Live      = 2 // live subjects; an earlier node would treat the edges in a queue group as a separate group
	MQTT      = 2 // receipts and MQTT sessions
	Plans     = 2 // plans with more than exports
	Restore   = 2 // each node serves STREAM.RESTORE
	Schedules = 2 // message schedules and counters
)

// The abilities of 0.4.
const (
	Arrival     = 3 // command.Arrival
	PlanFields  = 3 // max_bytes of imports, and Token and Expect of an edge's rights
	Compression = 4 // compression on disk
	Recovery    = 4 // command.Recovery
	Rules       = 4 // the rules of exports
	Tiers       = 4 // the tiers of an account's limits
)

// The abilities of 0.5.
const (
	Deliver = 5 // an earlier node would store a delivered message in its streams, and send it back to its edge
	Moves   = 5 // moves between clusters
	Tunnels = 5 // each node accepts tunnels
)

// The abilities of 0.6.
const (
	Books  = 6 // complete periods
	Nested = 6 // command.KindNested
	Sites  = 6 // an earlier leader would run no link
	XXH64  = 6 // the chains of exports with xxHash
)

// The abilities of 0.7.
const (
	ExportDefaults = 7 // an earlier node would add exports without them
	Retirement     = 7 // an earlier node would drop it from an invitation
	Hours          = 7 // calendars, `expect` with "open", and pauses with a start or a signature
	Repeats        = 7 // stream.RulesFifth
	SitePlans      = 7 // an earlier holder would stop a site's exports by subject, and its imports
)

// The abilities of 0.8.
const (
	Orders = 8 // an earlier leader would remove no order, and would let clients do so
)
