package fleet

import (
	"fmt"
	"slices"
	"time"
)

var causeTexts = [NumCauses]string{
	Dropped:      "dropped by a limit at the edge",
	Deleted:      "purged or deleted at the edge",
	Damaged:      "damaged on the edge's disk",
	Unexported:   "no longer exported",
	Rejected:     "rejected by the hub's stream",
	HubRestored:  "missing since the hub was restored",
	HubDeleted:   "gone with the hub's stream",
	EdgeRestored: "missing since the edge was restored",
	EdgeReplaced: "left on replaced hardware",
	HubDamaged:   "damaged on the hub's disk",
	StaleKeys:    "removed before the hub had these changes of keys",
	Other:        "lost for a cause that is not known",
}

// Text describes the cause for display.
func (c Cause) Text() string { return causeTexts[c] }

// Details returns one phrase for each cause of loss, such as "5 purged or deleted at the edge", and
// one for the refused publishes. The counts of a rule's readings come first.
func (l *Ledger) Details() []string {
	list := l.Readings.details()
	for c, n := range l.Lost {
		if n.Msgs > 0 {
			list = append(list, n.String()+" "+Cause(c).Text())
		} else if n.Unknown {
			list = append(list, "an unknown number "+Cause(c).Text())
		}
	}
	if l.Refused.Msgs > 0 {
		list = append(list, l.Refused.String()+" refused")
	}
	if l.Surplus.Msgs > 0 {
		list = append(list, "up to "+Number(l.Surplus.Msgs)+" stored twice")
	}
	if l.Stale.Msgs > 0 {
		list = append(list, "up to "+plural(l.Stale.Msgs, "key", "keys")+" stale at the hub")
	}
	return list
}

// lossAdvice returns the advice about lost messages for the first of the edge's exports that has
// such advice.
func (e *Edge) lossAdvice(now time.Time) string {
	for i := range e.Exports {
		if advice := e.Exports[i].lossAdvice(now); advice != "" {
			return advice
		}
	}
	return e.MQTTLoss.Advice(now)
}

// lossAdvice returns what to do about the export's latest loss or refusal of the last day, or "".
func (x *Export) lossAdvice(now time.Time) string {
	l := x.Counts()
	cause, latest := Other, Count{}
	for c, n := range l.Lost {
		if n.Recent(now) && (latest.Msgs == 0 || n.Last.After(latest.Last)) {
			cause, latest = Cause(c), n
		}
	}
	if latest.Msgs == 0 {
		if l.Surplus.Recent(now) {
			return fmt.Sprintf("Look for duplicates in %s at the hub: it has stored up to %s more than the edge has accepted.", x.Target(), plural(l.Surplus.Msgs, "message", "messages"))
		}
		if l.Refused.Recent(now) {
			return fmt.Sprintf("Check whether the stream for %s at the edge is full, sealed or offline, or has a size limit: %s been refused.", x.Label(), plural(l.Refused.Msgs, "message has", "messages have"))
		}
		if l.Stale.Recent(now) {
			return fmt.Sprintf("Purge stale keys from %s at the hub: the edge has removed up to %s without a delete marker. A bucket with a TTL needs a marker TTL too. After a restore, put or delete each key that differs at the edge.", x.To, plural(l.Stale.Msgs, "key", "keys"))
		}
		if l.Readings.Unreadable.Recent(now) {
			return x.unreadableAdvice(&l.Readings)
		}
		return x.unmatchedAdvice(&l.Readings)
	}
	if advice := x.ruleLossAdvice(cause, latest.Msgs); advice != "" {
		return advice
	}
	n := plural(latest.Msgs, "message", "messages")
	they, were := "they", "were"
	if latest.Msgs == 1 {
		they, were = "it", "was"
	}
	switch cause {
	case Dropped:
		return fmt.Sprintf("Raise the limit for %s: %s been dropped.", x.Label(), plural(latest.Msgs, "message has", "messages have"))
	case Deleted:
		return fmt.Sprintf("Find out who purged or deleted %s at the edge, unless a restart has emptied it as a memory stream: %s had not reached the hub.", x.Label(), n)
	case Damaged:
		return fmt.Sprintf("Check its disk: damage has taken %s of %s.", n, x.Label())
	case Unexported:
		return fmt.Sprintf("Check its exports: %s had not reached %s when %s %s taken out of the export.", n, x.To, they, were)
	case Rejected:
		return fmt.Sprintf("Check the size limit, per-subject limit, transform, counter setting and interest retention of %s at the hub: it has rejected %s.", x.To, n)
	case HubRestored:
		return fmt.Sprintf("Set keep on the export to %s, longer than the time between backups: the restored hub lacks %s. If keep is long enough, the edge has lost its copies, as by its own restore.", x.To, n)
	case HubDeleted:
		return fmt.Sprintf("Find out who deleted %s at the hub, or restored a backup without it, unless a restart has emptied it as a memory stream: it lacks %s.", x.To, n)
	case HubDamaged:
		return damageAdvice(latest.Msgs, x.To)
	case StaleKeys:
		return fmt.Sprintf("Look in %s at the hub for keys that the edge has deleted: %s expired or %s purged unsent.", x.To, n, were)
	case EdgeRestored:
		return fmt.Sprintf("Keep the disk from before the restore, or publish again: the backup lacks %s for %s that never reached the hub.", n, x.To)
	case EdgeReplaced:
		return fmt.Sprintf("Keep the old machine's disk: it has %s for %s that never reached the hub.", n, x.To)
	}
	return fmt.Sprintf("Read the edge's log: %s for %s %s lost.", n, x.To, were)
}

func damageAdvice(msgs uint64, stream string) string {
	return fmt.Sprintf("Check the hub's disk: damage has taken %s of %s.", plural(msgs, "message", "messages"), stream)
}

// DamageAdvice returns what to do about a hub's stream that has lost messages within the last day.
// It returns "" if there is no such loss, or if the advice for an edge names it.
func (r *Report) DamageAdvice(s *Stream) string {
	if !s.Damaged.Recent(r.Time) {
		return ""
	}
	advice := damageAdvice(s.Damaged.Msgs, s.Name)
	if slices.ContainsFunc(r.Edges, func(e Edge) bool { return e.Act && e.Advice == advice }) {
		return ""
	}
	return advice
}

// plural formats n with the words that agree with it.
func plural(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Number(n) + " " + many
}
