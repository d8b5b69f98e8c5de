package fleet

import (
	"cmp"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// Import describes an edge's copy of one stream of the hub.
type Import struct {
	Stream string `json:"stream"`
	Filter string `json:"filter,omitempty"` // as in [plan.Import]
	As     string `json:"as,omitempty"`     // likewise; only the edge sets it

	// Current is true if the edge has all messages of the hub's stream that match the filter.
	Current bool `json:"current"`
	// Building is true while the edge reads the stream from its start.
	Building bool `json:"building,omitempty"`
	// Through is the hub's last sequence that the edge has stored.
	Through uint64 `json:"through,omitempty"`
	// Lacks is the number of later messages that match the filter. A hub counts them in its stream,
	// also while the edge is offline. An edge has the number that the hub sent last.
	Lacks uint64 `json:"lacks_msgs,omitempty"`
	// Oldest is the time of the oldest message that the edge lacks. At an edge it is the time at
	// which the import was last current. It is zero if that time is unknown.
	Oldest time.Time `json:"oldest,omitzero"`
	// Watched is when the hub first saw the import, while Through is 0. It is zero at an edge.
	Watched time.Time `json:"watched,omitzero"`
	// Began is when the hub first saw an import with `deliver` work on a computer that has replaced another.
	Began time.Time `json:"began,omitzero"`
	// Resumed is zero at an edge, and if the import has no durable consumer.
	Resumed Resume `json:"resumed,omitzero"`
	// Pending is the number of messages that the import's durable consumers had not processed at
	// the edge's last report, summed over these consumers.
	Pending uint64 `json:"pending_msgs,omitempty"`
	// Read is zero for a bucket or an object store.
	Read   ReadProgress `json:"read,omitzero"`
	Error  string       `json:"error,omitempty"`  // why the import makes no progress
	Paused string       `json:"paused,omitempty"` // the schedule or budget for which it waits
	// Stale says why the hub's stream, a mirror or one with sources, may itself lack messages. Only a hub sets it.
	Stale string `json:"stale,omitempty"`
	// Lost is the number of unprocessed messages that the edge has dropped within the last day, because
	// the hub's stream has removed them by its limits, was restored or recreated without them, or the import was filtered or removed.
	Lost uint64 `json:"lost_msgs,omitempty"`
	// LostOrders is true if Lost counts orders. Some may have been received, and a site's edges may still have them.
	LostOrders bool `json:"lost_orders,omitempty"`
	// LostAt and RepeatsAt are when Lost and Repeats last rose. They are zero at a hub.
	LostAt, RepeatsAt time.Time `json:"-"`
	// LostHeard is when the hub learned of the last rise of Lost. It is zero at an edge.
	LostHeard time.Time `json:"lost_heard,omitzero"`
	// Skipped is zero unless Lost counts messages that neither a replaced computer nor its successor has delivered.
	Skipped Skipped `json:"skipped,omitzero"`
	// Kept is the number of messages that the edge has, and that the hub has lost to damage.
	Kept uint64 `json:"kept_msgs,omitempty"`
	// Withheld is the number of older messages that the current filter has brought, and that a reader had passed.
	Withheld uint64 `json:"withheld_msgs,omitempty"`
	// Repeats is the number of processed messages that a restore has removed within the last day, and that the
	// hub's stream may get again from its sources or from exports.
	Repeats uint64 `json:"repeats_msgs,omitempty"`
	// Held is true while a protected import does not follow a stream that has gone back. Error has the remedy.
	Held bool `json:"held,omitempty"`
	// Emptied is true while a protected bucket that has had values has none.
	Emptied bool `json:"emptied,omitempty"`
	// Removed is true if the import no longer exists, and is listed only for Lost.
	Removed bool `json:"removed,omitempty"`
}

// Skipped says where the hub's stream has the messages that a swap has left undelivered. Only a hub sets it.
type Skipped struct {
	Account string `json:"account,omitempty"` // empty: the global account
	Subject string `json:"subject,omitempty"` // the import's filter
	First   uint64 `json:"first_seq"`
	Last    uint64 `json:"last_seq"`
}

// Join returns a span that also covers the messages of a later swap. Either may be zero.
func (s Skipped) Join(later Skipped) Skipped {
	if s.Last > 0 && later.Last > s.Last && later.Subject == s.Subject {
		later.First = s.First
	}
	return cmp.Or(later, s)
}

// command returns the command that shows the messages.
func (s Skipped) command(stream string) string {
	text := fmt.Sprintf("hub tail %s --seq %d-%d", escape.ShellWord(stream), s.First, s.Last)
	if s.Subject != "" {
		text += " --subject " + escape.ShellWord(s.Subject)
	}
	if s.Account != "" {
		text += " --account " + escape.ShellWord(s.Account)
	}
	return text
}

// Resume says after which sequence an edge has first asked for an import on its latest connection.
type Resume struct {
	After uint64    `json:"after"`
	At    time.Time `json:"at"`
}

// MaxFloors bounds [ReadProgress.Floors].
const MaxFloors = 16

// ReadProgress says how far an import's readers have come: its durable consumers, mirrors and sources.
type ReadProgress struct {
	First    uint64 `json:"first,omitempty"`    // the lowest sequence with which one has begun since the edge's start
	Last     uint64 `json:"last,omitempty"`     // the highest sequence that one has got
	Finished uint64 `json:"finished,omitempty"` // none needs a message up to this sequence
	// Floors has at most [MaxFloors] of the durable consumers.
	Floors []api.Floor `json:"floors,omitempty"`
}

// Reached returns the highest sequence that a reader has got, or that all have skipped.
func (p ReadProgress) Reached() uint64 {
	reached := max(p.Last, p.Finished)
	for _, f := range p.Floors {
		reached = max(reached, f.Seq)
	}
	return reached
}

// Handover says how far the readers of an import had come on a replaced device, or before the import was removed.
type Handover struct {
	Stream   string      `json:"stream"`
	Device   string      `json:"edge_id"`
	Seen     time.Time   `json:"seen"`  // the last contact with that device, or the removal
	Noted    time.Time   `json:"noted"` // when the hub last copied these figures
	Filter   string      `json:"filter,omitempty"`
	Finished uint64      `json:"finished,omitempty"` // as in [ReadProgress], at its last report
	Floors   []api.Floor `json:"floors,omitempty"`   // likewise
	Through  uint64      `json:"through"`            // the highest sequence that they may have got
	Repeated uint64      `json:"repeated,omitempty"` // repeats up to this sequence are reported
}

// Selection returns the stream's names and the filter.
func (i *Import) Selection() plan.Import {
	return plan.Import{Stream: i.Stream, Filter: i.Filter, As: i.As}
}

// Label returns the stream and the filter, such as "JOBS:jobs.store-42.>".
func (i *Import) Label() string { return i.Selection().String() }

// Lag returns for how long the import has lacked a message, or 0.
func (i *Import) Lag(now time.Time) time.Duration {
	if i.Current || i.Oldest.IsZero() {
		return 0
	}
	return max(now.Sub(i.Oldest), 0)
}

// State returns "removed", "held", "failing", "paused", "building", "behind", "stale" or "current".
func (i *Import) State() string {
	switch {
	case i.Removed:
		return "removed"
	case i.Held:
		return "held"
	case i.Error != "":
		return "failing"
	case i.Paused != "":
		return "paused"
	case i.Building:
		return "building"
	case !i.Current:
		return "behind"
	case i.Stale != "":
		return "stale"
	}
	return "current"
}

func (i *Import) object() health.Object { return health.Object{Type: "import", Name: i.Stream} }

func (i *Import) condition(code health.Code, cause string) health.Condition {
	return code.New("Look at its import of %s: %s.", i.Stream, sentence(cause)).Of(i.object()).Because(cause)
}

// Problem returns the import's error, or else what it has lost or may repeat, or why it is stale, or "".
func (i *Import) Problem() string {
	switch {
	case i.Error != "":
		return i.Error
	case i.Emptied:
		return emptiedText
	case i.Lost > 0:
		return i.lossText()
	case i.Repeats > 0:
		return i.repeatsText()
	}
	return i.Stale
}

const emptiedText = "the hub's bucket was emptied, and the protected copy has followed; load its content again at the hub"

func (i *Import) repeatsText() string {
	return fmt.Sprintf("the hub's stream was restored or recreated, and its sources or exports may bring back %s that consumers had processed; check for repeated work", Plural(i.Repeats, "message", "messages"))
}

func (i *Import) lossText() string {
	if s := i.Skipped; s.Last > 0 {
		return fmt.Sprintf("its computer was replaced, and it is without %s; a new computer runs no old commands, so see those of the sequences %d to %d with `%s`, and publish again what is still due once the devices have subscribed",
			Plural(i.Lost, "message", "messages"), s.First, s.Last, s.command(i.Stream))
	}
	if i.LostOrders {
		return fmt.Sprintf("it has dropped %s, as after a restore of the hub; some may have been received, so send again only those that `hub orders TEXT` does not find; "+
			"if it is a site, first wait until `hub edges --import %s` there shows each edge as in step and current",
			Plural(i.Lost, "order", "orders"), escape.ShellWord(i.Stream))
	}
	if i.Removed {
		return fmt.Sprintf("it was removed with %s that the edge had not processed; import the stream again if the hub has them, or publish them again", Plural(i.Lost, "message", "messages"))
	}
	return fmt.Sprintf("the hub's stream has reached its limits or was restored, recreated or damaged, or the import was filtered, removed or damaged, or the hardware was replaced, and the import is now without %s of the messages that the edge had not processed, so these are lost; publish them again", Number(i.Lost))
}

// Import returns the edge's import of a stream, or nil.
func (e *Edge) Import(stream string) *Import {
	for i := range e.Imports {
		if e.Imports[i].Stream == stream {
			return &e.Imports[i]
		}
	}
	return nil
}

func (e *Edge) importFailures() (list health.List) {
	for i := range e.Imports {
		switch im := &e.Imports[i]; {
		case im.Held:
			list.Add(im.condition(health.ImportHeld, im.Error))
		case im.Error != "":
			list.Add(im.condition(health.ImportFailing, im.Error))
		case im.Emptied:
			list.Add(im.condition(health.ImportEmptied, emptiedText))
		}
	}
	return list
}

// importLosses lists the events of the imports. A linked edge ends their day itself.
func (e *Edge) importLosses(now time.Time) (list health.List) {
	for i := range e.Imports {
		im := &e.Imports[i]
		if im.Lost > 0 {
			list.Add(im.condition(health.ImportLost, im.lossText()).Occurred(im.Lost, cmp.Or(im.LostHeard, im.LostAt)))
		}
		if im.Repeats > 0 {
			list.Add(im.condition(health.ImportRepeats, im.repeatsText()).Occurred(im.Repeats, im.RepeatsAt))
		}
	}
	return list.Filter(func(c health.Condition) bool { return e.Online || !c.Expired(now) })
}

// slowestImport returns the import that has lacked a message longest, if that is longer than
// maxLag. Otherwise it returns nil.
func (e *Edge) slowestImport(now time.Time) (slowest *Import) {
	for i := range e.Imports {
		if im := &e.Imports[i]; im.Lag(now) > maxLag && im.Paused == "" && (slowest == nil || im.Oldest.Before(slowest.Oldest)) {
			slowest = im
		}
	}
	return slowest
}

// CopyMisses says what a mirror or a source has missed of its origin. The text follows the stream's name.
func CopyMisses(n uint64, origin string) string {
	return fmt.Sprintf("has missed %s that %s removed first: raise the limits there if the copy needs all", Plural(n, "message", "messages"), origin)
}

// CopyRepeats is like [CopyMisses] for what a source has read again after a restore of its origin.
func CopyRepeats(n uint64, origin string) string {
	return fmt.Sprintf("may have copied up to %s twice, because %s was restored or recreated: look for repeats among the messages copied since", Plural(n, "message", "messages"), origin)
}
