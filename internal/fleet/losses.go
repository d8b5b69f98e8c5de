package fleet

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/health"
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
	if l.Repeated > 0 {
		text := Plural(l.Repeated, "repeat", "repeats") + " not stored"
		if l.Reused.Msgs > 0 {
			text += " (" + l.Reused.String() + " with another payload)"
		}
		list = append(list, text)
	}
	if l.Skipped > 0 {
		list = append(list, Number(l.Skipped)+" sent again and skipped")
	}
	if l.PossibleDuplicates.Msgs > 0 {
		list = append(list, "up to "+Number(l.PossibleDuplicates.Msgs)+" stored twice")
	}
	if l.Stale.Msgs > 0 {
		list = append(list, "up to "+Plural(l.Stale.Msgs, "key", "keys")+" stale at the hub")
	}
	return list
}

// losses lists what has gone wrong with the edge's messages. It holds with and without a link.
func (e *Edge) losses(now time.Time) (list health.List) {
	for i := range e.Exports {
		list = append(list, e.Exports[i].losses(now)...)
	}
	return slices.Concat(e.withGaps(list), e.lateArrivals(now), e.MQTTLoss.Conditions(now), e.importLosses(now), e.lossesBelow(now))
}

func (x *Export) object() health.Object {
	return health.Object{Type: "export", Name: x.Target()}
}

// losses lists the recent events in the export's ledger. The latest loss comes first. Events that have lost
// nothing end with their export or rule.
func (x *Export) losses(now time.Time) (list health.List) {
	l := x.Counts()
	add := func(n Count, c health.Condition) { list.Add(c.Of(x.object()).Occurred(n.Msgs, n.Last)) }
	for cause, n := range l.Lost {
		switch {
		case !n.Recent(now):
		case Cause(cause) == HubDamaged:
			add(n, health.ExportDamaged.New("%s", damageAdvice(n.Msgs, x.To)))
		default:
			add(n, health.ExportLost.New("%s", x.lossAdvice(Cause(cause), n.Msgs)))
		}
	}
	slices.SortStableFunc(list, func(a, b health.Condition) int { return b.Last.Compare(a.Last) })
	if n := l.PossibleDuplicates; n.Recent(now) {
		add(n, health.ExportSurplus.New("Look for duplicates in %s at the hub: it has stored up to %s more than the edge has accepted.", x.Target(), Plural(n.Msgs, "message", "messages")))
	}
	if n := l.Refused; n.Recent(now) && !x.Retired {
		add(n, health.ExportRefused.New("Check whether the stream for %s at the edge is full, sealed or offline, or has a size limit, "+
			"and whether a publisher lacks the permission, or gets 409 for a reused ID: %s been refused.", x.Label(), Plural(n.Msgs, "message has", "messages have")))
	}
	if n := l.Reused; n.Recent(now) {
		add(n, health.ExportReusedID.New("Find the publisher on %s that reuses values of Nats-Msg-Id, such as a reinstalled till, and let it send again with new IDs, unless they were retries: "+
			"the edge has acknowledged, but not stored, %s with a known ID and another payload.", x.Label(), Plural(n.Msgs, "message", "messages")))
	}
	if n := l.Renumbered; n.Recent(now) && (!l.Reused.Recent(now) || n.Last.After(l.Reused.Last)) {
		add(n, health.ExportReusedID.New("Find the publisher on %s that gives old values of Nats-Msg-Id to new messages, such as a till that counts from 1 again. "+
			"The edge has stored them. But a sink skips one that equals an earlier message, and a retry with a new timestamp gets a second row.", x.Label()))
	}
	if n := l.Stale; n.Recent(now) {
		add(n, health.StaleKeys.New("Purge stale keys from %s at the hub: the edge has removed up to %s without a delete marker. A bucket with a TTL needs a marker TTL too. After a restore, put or delete each key that differs at the edge.", x.To, Plural(n.Msgs, "key", "keys")))
	}
	if n := l.Readings.Unreadable; n.Recent(now) && !x.Retired && !l.Readings.LastUnreadable.FormerRule {
		add(n, health.ReadingsUnreadable.New("%s", x.unreadableAdvice(&l.Readings)))
	}
	if fields := l.Readings.Unmatched; fields != "" && !x.Retired {
		list.Add(health.RuleUnmatched.New("%s", x.unmatchedAdvice(fields)).Of(x.object()))
	}
	return append(list, x.doubtConditions(&l.Readings, now)...)
}

// lossAdvice returns what to do about messages that the export has lost.
func (x *Export) lossAdvice(cause Cause, msgs uint64) string {
	if advice := x.ruleLossAdvice(cause, msgs); advice != "" {
		return advice
	}
	n := Plural(msgs, "message", "messages")
	if x.Retired && x.Missing > 0 && (cause == HubRestored || cause == HubDeleted) {
		return fmt.Sprintf("Export to %s again, and the edge sends what it has kept: since a restore or a deletion, the hub lacks %s of that ended export.", x.To, n)
	}
	they, were := "they", "were"
	if msgs == 1 {
		they, were = "it", "was"
	}
	const resend = " Let the publishers send their journals again."
	switch cause {
	case Dropped:
		return fmt.Sprintf("Raise the limit for %s: %s been dropped.", x.Label(), Plural(msgs, "message has", "messages have")) + resend
	case Deleted:
		return fmt.Sprintf("Find out who purged or deleted %s at the edge, unless a restart has emptied it as a memory stream: %s had not reached the hub.", x.Label(), n) + resend
	case Damaged:
		return fmt.Sprintf("Check its disk: damage has taken %s of %s.", n, x.Label()) + resend
	case Unexported:
		return fmt.Sprintf("Check its exports: %s had not reached %s when %s %s taken out of the export.", n, x.To, they, were)
	case Rejected:
		return fmt.Sprintf("Check the size limit, per-subject limit, transform, counter setting and interest retention of %s at the hub: it has rejected %s.", x.To, n)
	case HubRestored:
		return fmt.Sprintf("Back up within the keep of the export to %s: the restored hub lacks %s. If keep is long enough, the edge has lost its copies, as for lack of room or by its own restore.", x.To, n)
	case HubDeleted:
		return fmt.Sprintf("Find out who deleted %s at the hub, rebuilt the hub, or restored a backup without that stream, unless a restart has emptied it as a memory stream: it lacks %s.", x.To, n)
	case StaleKeys:
		return fmt.Sprintf("Look in %s at the hub for keys that the edge has deleted: %s expired or %s purged unsent.", x.To, n, were)
	case EdgeRestored:
		return fmt.Sprintf("Keep the disk from before the restore, or publish again: the backup lacks %s for %s that never reached the hub.", n, x.To)
	case EdgeReplaced:
		return fmt.Sprintf("Keep the old machine's disk: it has %s for %s that never reached the hub. `hub edges collect` lets it deliver.", n, x.To)
	}
	return fmt.Sprintf("Read the edge's log: %s for %s %s lost.", n, x.To, were)
}

func damageAdvice(msgs uint64, stream string) string {
	return fmt.Sprintf("Check the hub's disk: damage has taken %s of %s.", Plural(msgs, "message", "messages"), stream)
}

// streamDamage lists the hub's streams that have recently lost messages, and sets their advice. It omits a
// loss that an edge's condition names.
func (r *Report) streamDamage() (list health.List) {
	for i := range r.Hub.Streams {
		s := &r.Hub.Streams[i]
		s.Advice = ""
		names := func(c health.Condition) bool {
			return c.Code == health.ExportDamaged && c.Object.Name == s.Name && c.Count == s.Damaged.Msgs
		}
		if !s.Damaged.Recent(r.Time) || slices.ContainsFunc(r.Edges, func(e Edge) bool { return slices.ContainsFunc(e.Conditions, names) }) {
			continue
		}
		c := health.StreamDamaged.New("%s", damageAdvice(s.Damaged.Msgs, s.Name))
		c = c.Of(health.Object{Type: "stream", Account: s.Account, Name: s.Name}).Occurred(s.Damaged.Msgs, s.Damaged.Last)
		if !r.Acks.Cover(c) {
			s.Advice = c.Text
		}
		list.Add(c)
	}
	return r.Acks.Apply(list)
}

// Plural formats n with the words that agree with it.
func Plural(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Number(n) + " " + many
}
