package fleet

import (
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/base/health"
)

// Ledger counts what became of the messages of one export of one edge:
//
//	acknowledged = stored at the hub + waiting + lost
//
// Each acknowledged message is in exactly one of the three. A loss is no counted event, but the difference between
// numbers that are each durable. So a crash can neither hide one nor count it twice. The other fields stand beside the sum.
//
// A ledger is a plain value. The edge computes it (package sync/export), and reports it. The hub's tracker adds what
// only the hub knows, such as the counts of replaced computers. The commands, the page and the metrics only read it.
type Ledger struct {
	Stored  uint64 `json:"stored_msgs"`  // messages that the hub has stored
	Waiting uint64 `json:"waiting_msgs"` // messages that the edge has and the hub does not have yet
	Lost    Losses `json:"lost,omitzero"`
	// Refused counts the publishes that the edge did not accept. They were never acknowledged.
	Refused Count `json:"refused,omitzero"`
	// Repeated counts the publishes that the edge did not store because it knew their Nats-Msg-Id.
	Repeated uint64 `json:"repeated_msgs,omitempty"`
	// Reused counts those of them whose payload differed from the first.
	Reused Count `json:"reused,omitzero"`
	// Renumbered counts the stored messages that showed that a publisher has begun to use its old IDs again.
	Renumbered Count `json:"renumbered,omitzero"`
	// Superseded counts messages that were removed before they were sent, by a newer message on the
	// same subject (as in a key-value bucket) or by their own TTL. The application intended that,
	// so they count neither as acknowledged nor as lost. Nor do the messages that a restored stream
	// has copied again, and that the hub has.
	Superseded uint64 `json:"superseded_msgs,omitempty"`
	// PossibleDuplicates counts the messages in Stored beyond those that the edge has accepted. It shows that
	// the hub has stored messages twice. After a restore it is an upper bound.
	PossibleDuplicates Count `json:"surplus,omitzero"`
	// Skipped counts the messages in Stored that a site has sent again after a refill, and that the hub's stream
	// had already. Only the hub knows it.
	Skipped uint64 `json:"skipped_msgs,omitempty"`
	// Stale is an upper bound of the keys and objects that the edge has removed without a delete
	// marker. The hub still has them.
	Stale Count `json:"stale,omitzero"`
	// Readings divides Stored, in the ledger of a rule's readings.
	Readings Readings `json:"readings,omitzero"`
}

// Count is a number of messages.
type Count struct {
	Msgs uint64    `json:"msgs"`
	Last time.Time `json:"last,omitzero"` // when Msgs last increased
	// Heard is when the hub learned of the last increase, by its own clock. At an edge it is when
	// the edge reported the increase late, or found Last in the future.
	Heard time.Time `json:"heard,omitzero"`
	// Unknown is true if the real number may be higher, and neither the edge nor the hub can
	// determine it.
	Unknown bool `json:"unknown,omitempty"`
}

// Replaced holds the final message counts of an export from an edge device that was replaced.
type Replaced struct {
	ID     string    `json:"edge_id"`
	Seen   time.Time `json:"seen"`
	Ledger Ledger    `json:"ledger"`
	// Held is the most messages of the device that the hub's stream has had, from all its exports.
	Held uint64 `json:"held_at_hub_msgs,omitempty"`
	// Missing is the part of the ledger's losses that the hub has found after the replacement.
	Missing uint64 `json:"missing_at_hub_msgs,omitempty"`
}

// Restore tells the hub how far an export went back when its edge was last restored.
type Restore struct {
	ID uint32 `json:"id"` // differs for each restore
	// Taken is [Ledger.Taken] at the backup.
	Taken uint64 `json:"taken_msgs"`
	// Copies is true if the export reads a mirror or source, which may get later messages again.
	Copies bool `json:"copies,omitempty"`
}

// Cause is why messages were lost.
type Cause uint8

// The causes of loss.
const (
	Dropped      Cause = iota // the messages were removed by a limit at the edge
	Deleted                   // the messages or their stream were purged or deleted at the edge
	Damaged                   // the messages were lost to disk damage at the edge
	Unexported                // the export was removed, or changed to exclude the messages
	Rejected                  // the hub's stream refused the messages because of its settings
	HubRestored               // the hub was restored from a backup, and the edge no longer had the messages
	HubDeleted                // the hub's stream was deleted, and the edge no longer had the messages
	EdgeRestored              // the edge was restored from a backup
	EdgeReplaced              // the messages were still waiting on an edge device that was replaced
	HubDamaged                // the messages were stored, and then lost to disk damage at the hub
	StaleKeys                 // the last changes of a bucket's keys were removed at the edge, so the hub keeps outdated values
	Other                     // the cause is unknown, because the edge runs an older or newer version

	// NumCauses is the number of causes.
	NumCauses = int(Other) + 1
)

var causeNames = [NumCauses]string{
	"dropped", "deleted", "damaged", "unexported", "rejected", "hub_restored", "hub_deleted", "edge_restored", "edge_replaced",
	"hub_damaged", "stale_keys", "other",
}

// String returns the name that JSON and the metrics use.
func (c Cause) String() string { return causeNames[c] }

// Losses has a count for each [Cause].
type Losses [NumCauses]Count

// Acknowledged returns how many messages the edge has accepted from publishers for the export.
func (l *Ledger) Acknowledged() uint64 {
	sum := l.Stored + l.Waiting + l.Lost.Total().Msgs
	return sum - min(sum, l.PossibleDuplicates.Msgs)
}

// Taken returns how many messages the export has ever had. Only a restore lowers it.
func (l *Ledger) Taken() uint64 { return l.Acknowledged() + l.Superseded }

// Alarms returns the counts whose rise needs an operator's attention, always in the same order.
func (l *Ledger) Alarms() (list [NumCauses + 8]*Count) {
	for c := range l.Lost {
		list[c] = &l.Lost[c]
	}
	list[NumCauses], list[NumCauses+1], list[NumCauses+2] = &l.Refused, &l.PossibleDuplicates, &l.Stale
	list[NumCauses+3], list[NumCauses+4] = &l.Readings.Unreadable, &l.Reused
	list[NumCauses+5], list[NumCauses+6] = &l.Readings.Doubtful, &l.Readings.Resumed
	list[NumCauses+7] = &l.Renumbered
	return list
}

// Add adds the counts of another ledger.
func (l *Ledger) Add(o *Ledger) {
	l.Stored, l.Waiting, l.Superseded = l.Stored+o.Stored, l.Waiting+o.Waiting, l.Superseded+o.Superseded
	l.Repeated, l.Skipped = l.Repeated+o.Repeated, l.Skipped+o.Skipped
	l.Readings.add(&o.Readings)
	theirs := o.Alarms()
	for i, c := range l.Alarms() {
		c.merge(*theirs[i])
	}
}

// ChargeDamage moves messages from Stored to the losses by [HubDamaged]. It returns how many it has
// moved, which is at most Stored.
func (l *Ledger) ChargeDamage(damaged Count) uint64 {
	n := min(damaged.Msgs, l.Stored)
	l.Stored -= n
	l.Lost[HubDamaged].Add(n, damaged.Last)
	return n
}

// DischargeDamage undoes [Ledger.ChargeDamage] for the export's ledger.
func (x *Export) DischargeDamage() {
	if x.Charged == 0 {
		return
	}
	l := x.Counts()
	lost := &l.Lost[HubDamaged]
	n := min(x.Charged, lost.Msgs)
	l.Stored, lost.Msgs, x.Charged = l.Stored+n, lost.Msgs-n, 0
	if lost.Msgs == 0 {
		*lost = Count{}
	}
	x.SetLedger(l)
}

// DamageNotice tells an edge how many of its messages the hub has lost to damage.
type DamageNotice struct {
	Account, Edge string            // as Edge.Account and Edge.ID
	Exports       map[string]uint64 // by Export.Key; other exports keep their counts
}

// Recent reports whether one of the [Ledger.Alarms] rose within the last day.
func (l *Ledger) Recent(now time.Time) bool {
	counts := l.Alarms()
	return slices.ContainsFunc(counts[:], func(c *Count) bool { return c.Recent(now) })
}

// Shift adds d to the times of each count, which converts them from one machine's clock to
// another's.
func (l *Ledger) Shift(d time.Duration) {
	for _, c := range l.Alarms() {
		c.shift(d)
	}
}

// Clamp replaces the times that lie in the future with now. A clock that was ahead has written
// them. The caller must keep the result, so that their day of attention ends.
func (l *Ledger) Clamp(now time.Time) {
	for _, c := range l.Alarms() {
		for _, t := range []*time.Time{&c.Last, &c.Heard} {
			if t.Sub(now) > maxClockSkew {
				*t = Second(now)
			}
		}
	}
}

// Review is Clamp for an edge, whose clock may also be slow now, as after a start without a battery.
// A time in the future starts a day of attention, and is replaced only if it is still ahead then.
func (l *Ledger) Review(now time.Time) {
	for _, c := range l.Alarms() {
		ahead := func(t time.Time) bool { return t.Sub(now) > maxClockSkew }
		switch {
		case ahead(c.Heard), ahead(c.Last) && c.Heard.IsZero():
			c.Heard = Second(now)
		case ahead(c.Last) && now.Sub(c.Heard) >= health.Day:
			c.Last = c.Heard
		case !ahead(c.Last) && c.Heard.Before(c.Last):
			c.Heard = time.Time{}
		}
	}
}

// Second returns a time in the form that ledgers keep.
func Second(t time.Time) time.Time { return t.Round(0).Truncate(time.Second).UTC() }

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Earlier returns the earlier of two times.
func Earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// Total returns the sum over all causes.
func (l *Losses) Total() (sum Count) {
	for _, c := range l {
		sum.merge(c)
	}
	return sum
}

// Add counts n more messages at now.
func (c *Count) Add(n uint64, now time.Time) {
	if n > 0 {
		c.Msgs, c.Last = c.Msgs+n, Second(now)
	}
}

// maxFuture is how far in the future a recent time may lie, because the clocks of a hub's nodes
// differ.
const maxFuture = time.Hour

// Recent reports whether the count rose within the last day, or the hub learned of a rise within
// the last day. It also returns true if the time of the rise is unknown.
func (c Count) Recent(now time.Time) bool {
	recent := func(t time.Time) bool { return now.Sub(t) < health.Day && t.Sub(now) < maxFuture }
	return c.Msgs > 0 && (c.Last.IsZero() || recent(c.Last) || recent(c.Heard))
}

// String formats the count for display: "1,200", "at least 1,200" or "unknown".
func (c Count) String() string {
	switch {
	case !c.Unknown:
		return Number(c.Msgs)
	case c.Msgs == 0:
		return "unknown"
	}
	return "at least " + Number(c.Msgs)
}

func (c *Count) merge(o Count) {
	c.Msgs, c.Unknown = c.Msgs+o.Msgs, c.Unknown || o.Unknown
	if o.Msgs > 0 && o.Last.After(c.Last) {
		c.Last = o.Last
	}
	if o.Msgs > 0 && o.Heard.After(c.Heard) {
		c.Heard = o.Heard
	}
}

func (c *Count) shift(d time.Duration) {
	if !c.Last.IsZero() {
		c.Last = c.Last.Add(d)
	}
	if !c.Heard.IsZero() {
		c.Heard = c.Heard.Add(d)
	}
}

// MarshalJSON encodes the ledger and adds acknowledged_msgs, the sum of stored, waiting and lost
// messages. Readers then need not know every cause of loss to compute it.
func (l Ledger) MarshalJSON() ([]byte, error) {
	type fields Ledger
	return json.Marshal(struct {
		fields
		Acknowledged uint64 `json:"acknowledged_msgs"`
	}{fields(l), l.Acknowledged()})
}

// MarshalJSON encodes the losses as a JSON object with one field for each cause that has occurred.
func (l Losses) MarshalJSON() ([]byte, error) {
	byName := map[string]Count{}
	for c, n := range l {
		if n != (Count{}) {
			byName[causeNames[c]] = n
		}
	}
	return json.Marshal(byName)
}

// UnmarshalJSON decodes the losses. A cause that only later versions know is counted as [Other].
func (l *Losses) UnmarshalJSON(b []byte) error {
	var byName map[string]Count
	if err := json.Unmarshal(b, &byName); err != nil {
		return err
	}
	*l = Losses{}
	for name, n := range byName {
		c := slices.Index(causeNames[:], name)
		if c < 0 {
			c = int(Other)
		}
		l[c].merge(n)
	}
	return nil
}

// SetLedger sets the export's ledger, and the fields that summarize it. Copies of an export
// share their ledger while it is equal: it takes a kilobyte, and a hub copies each export often.
func (x *Export) SetLedger(l Ledger) {
	if x.Ledger == nil || *x.Ledger != l {
		x.Ledger = new(l)
	}
	lost := l.Lost.Total()
	x.Waiting, x.Lost, x.LostLast = l.Waiting, lost.Msgs, lost.Last
	x.Damaged, x.Rejected = l.Lost[Damaged].Msgs, l.Lost[Rejected].Msgs
}

// Counts returns the export's ledger. A stored record may have only summary fields such as Waiting and
// Lost, so Counts builds a ledger from those.
func (x *Export) Counts() Ledger {
	if x.Ledger != nil {
		return *x.Ledger
	}
	l := Ledger{Waiting: x.Waiting}
	for c, n := range [...]uint64{Dropped: x.Lost - min(x.Lost, x.Damaged+x.Rejected), Damaged: x.Damaged, Rejected: x.Rejected} {
		if n > 0 {
			l.Lost[c] = Count{Msgs: n, Last: x.LostLast}
		}
	}
	return l
}
