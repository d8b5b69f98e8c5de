package tracker

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/stream"
)

// The positions in a hub's stream count the messages of each device. They are stored, backed up and
// restored together with the messages. So they show whose messages damage can have taken, and what the
// stream lacks of a device that cannot notice that. Only an accepted offer tells a device. So it notices
// nothing if it is replaced, offline or refused, or has removed its export.

// Sender names a device and a stream of the hub that it has exported to.
type Sender struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Device  string `json:"device"`
}

// Share is what the positions in a stream say about a sender.
type Share struct {
	Sender
	Msgs  uint64 `json:"msgs"`  // stored from this device
	Total uint64 `json:"total"` // stored from all devices
	// Pruned is true if the stream may have dropped old positions of the device.
	Pruned bool `json:"pruned,omitempty"`
	// Reset is [fleet.Stream.Reset].
	Reset uint64 `json:"reset,omitempty"`
	// These are the result of [jetstream.Stream.RepeatsOf]. Msgs includes Skipped, and Total does not.
	Searched bool      `json:"searched,omitempty"`
	Skipped  uint64    `json:"skipped,omitempty"`
	Doubted  time.Time `json:"doubted,omitzero"`

	remote bool // the stream is in another cluster, which watches over what the device has added there
}

// Shares returns the senders' shares. It omits streams that the engine does not lead.
func Shares(e *jetstream.Engine, senders []Sender) (list []Share) {
	for _, from := range senders {
		st, ok := e.StreamOf(from.Account, from.Stream)
		if !ok || !st.Leading() {
			continue
		}
		s := Share{Sender: from, Pruned: st.Lives(from.Device) >= stream.MaxPositions, Reset: st.DamagedWithPositions()}
		s.Msgs, s.Total = st.Ingested(from.Device)
		repeats, searched := st.RepeatsOf(from.Device)
		s.Searched, s.Skipped = searched, repeats.Skipped
		if repeats.Doubted != 0 {
			s.Doubted = time.Unix(0, repeats.Doubted)
		}
		list = append(list, s)
	}
	return list
}

// senders returns the devices whose messages to a stream the edge's ledger counts.
func (e *entry) senders(to string) []Sender {
	own := idOf(&e.edge)
	list := []Sender{{own.account, to, own.device}}
	for i := range e.exports {
		for _, m := range e.exports[i].Replaced {
			if s := (Sender{own.account, to, m.ID}); e.exports[i].To == to && !slices.Contains(list, s) {
				list = append(list, s)
			}
		}
	}
	return list
}

// replacedSenders returns the senders among the devices that the edge has replaced.
func (e *entry) replacedSenders() (list []Sender) {
	for i := range e.exports {
		x := &e.exports[i]
		listed := func(s Sender) bool { return s.Stream == x.To }
		if len(x.Replaced) > 0 && !x.Raw() && !slices.ContainsFunc(list, listed) {
			list = append(list, e.senders(x.To)[1:]...)
		}
	}
	return list
}

// measureShares compares the ledgers with the streams' positions. A stream that is offline or has no
// leader changes nothing.
func (t *Tracker) measureShares(now time.Time) {
	var senders, expected []Sender
	t.mu.Lock()
	for _, e := range t.edges {
		unaware := append(e.replacedSenders(), e.unofferedSenders(now)...)
		for _, from := range e.removed() {
			unaware = append(unaware, from)
		}
		for _, from := range unaware {
			if e.hasFilled(from.Stream) {
				expected = append(expected, from)
			}
		}
		senders = append(append(senders, unaware...), e.siteSenders()...)
	}
	suspects := t.soleFillers()
	for key, e := range suspects {
		senders = append(senders, e.senders(key.Name)...)
		if e.hasFilled(key.Name) {
			expected = append(expected, e.senders(key.Name)...)
		}
	}
	t.mu.Unlock()
	if len(senders) == 0 {
		return
	}
	shares := map[Sender]Share{}
	for _, s := range t.o.Shares(senders) {
		shares[s.Sender] = s
	}
	for _, s := range t.sharesOfDeleted(expected, shares) {
		s.remote = true
		shares[s.Sender] = s
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, e := range suspects {
		if sentAll(e.senders(key.Name), shares) {
			e.setDamage(key.Name, t.damaged[key].Damaged)
		}
	}
	for _, e := range t.edges {
		e.countRepeats(shares)
		for _, from := range e.replacedSenders() {
			if s, ok := shares[from]; ok {
				e.countMissing(now, &s)
			}
		}
		for _, from := range e.unofferedSenders(now) {
			if s, ok := shares[from]; ok {
				e.countOwnMissing(now, &s)
			}
		}
		for x, from := range e.removed() {
			if s, ok := shares[from]; ok {
				e.closeRemoved(now, x, &s)
			}
		}
	}
}

// sharesOfDeleted returns the shares of those senders whose streams this cluster lacks. They are empty, unless
// another cluster has the stream. found has the shares in the streams that have responded.
func (t *Tracker) sharesOfDeleted(senders []Sender, found map[Sender]Share) (list []Share) {
	senders = slices.DeleteFunc(senders, func(from Sender) bool {
		_, ok := found[from]
		return ok || !t.deleted(from.Account, from.Stream)
	})
	if t.o.RemoteShares != nil {
		return t.o.RemoteShares(senders)
	}
	for _, from := range senders {
		list = append(list, Share{Sender: from})
	}
	return list
}

// deleted reports whether the hub no longer has a stream, not even offline.
func (t *Tracker) deleted(account, name string) bool {
	offline := func(s jetstream.OfflineStream) bool { return s.Name == name }
	absent := t.created(account, name).IsZero() && t.o.Engine.Serves(account)
	return absent && !slices.ContainsFunc(t.o.Engine.OfflineStreams(), offline)
}

// sentAll reports whether a stream has messages of no other devices than these.
func sentAll(senders []Sender, shares map[Sender]Share) bool {
	var own, total uint64
	for _, from := range senders {
		s, ok := shares[from]
		if deleted := s.remote && s.Total == 0; !ok || deleted {
			return false
		}
		own, total = own+s.Msgs-s.Skipped, max(total, s.Total)
	}
	return own >= total
}

// compare returns how many messages of each part of a device's share the stream lacks, and why. held
// is the most that the stream has had.
func (s *Share) compare(parts []fleet.Replaced) (held uint64, missing []uint64, cause fleet.Cause) {
	// Two exports may count the same messages, so their sum proves nothing.
	if !s.remote {
		held = s.Msgs
	}
	for i := range parts {
		m := &parts[i]
		held = max(held, m.Held)
		if stored := m.Ledger.Stored + m.Missing; m.Held == 0 && !s.Pruned {
			held = max(held, stored-min(stored, m.Ledger.PossibleDuplicates.Msgs))
		}
	}
	left, cause := held-min(held, s.Msgs), fleet.HubRestored
	if s.Reset > 0 && s.Reset >= left && !s.remote {
		cause = fleet.HubDamaged
	} else if s.Msgs == 0 {
		cause = fleet.HubDeleted
	}
	for i := range parts {
		n := parts[i].Ledger.Stored + parts[i].Missing
		if s.Msgs > 0 {
			n = min(n, left)
			left -= n
		}
		missing = append(missing, n)
	}
	return held, missing, cause
}

// countMissing counts the messages of a replaced device as lost that the hub's stream no longer has.
// It takes that back when a restore returns them.
func (e *entry) countMissing(now time.Time, s *Share) {
	var parts []fleet.Replaced
	for _, m := range e.replacedOf(s.Sender) {
		parts = append(parts, m)
	}
	held, lacks, cause := s.compare(parts)
	for x, m := range e.replacedOf(s.Sender) {
		missing := lacks[0]
		lacks = lacks[1:]
		if missing == m.Missing && held == m.Held {
			continue
		}
		sum, carried := x.Counts(), *x.Carried
		for _, l := range []*fleet.Ledger{&sum, &carried, &m.Ledger} {
			recount(l, m.Missing, missing, cause, now)
		}
		listed := missing != m.Missing || indexOf(e.edge.Exports, x) >= 0
		m.Held, m.Missing = held, missing
		x.Carried, x.Replaced = &carried, slices.Clone(x.Replaced) // change copies, because earlier reports share the originals
		x.Replaced[slices.IndexFunc(x.Replaced, func(o fleet.Replaced) bool { return o.ID == m.ID })] = m
		x.SetLedger(sum)
		if listed {
			e.show(x)
		}
		e.wrote = time.Time{} // force a write
	}
}

// delivering yields the listed exports that have a ledger of their own and fill a stream of the hub.
func (e *entry) delivering() iter.Seq[*fleet.Export] {
	return func(yield func(*fleet.Export) bool) {
		for j := range e.exports {
			x := &e.exports[j]
			if x.Epoch != 0 && !x.Raw() && indexOf(e.edge.Exports, x) >= 0 && !yield(x) {
				return
			}
		}
	}
}

// offerGrace is how long a linked edge may lack an accepted offer before the tracker counts for it. After
// a change of leader, the edge soon counts for itself.
const offerGrace = 10 * time.Second

// unofferedSenders returns the edge's own device for each stream that it fills, if it is offline or has no
// accepted offer for that stream. An edge that is awaited still has a record that says online, and will
// soon count for itself.
func (e *entry) unofferedSenders(now time.Time) (list []Sender) {
	awaited := !e.edge.Online && e.stored.Online
	allOffered := e.edge.Online && len(e.unoffered) == 0
	if e.gone || awaited || allOffered {
		return nil
	}
	own := idOf(&e.edge)
	for x := range e.delivering() {
		since, ok := e.unoffered[x.To]
		mayOffer := !ok || now.Sub(since) < offerGrace
		if e.edge.Online && (mayOffer || !e.hasFilled(x.To)) {
			continue
		}
		if s := (Sender{own.account, x.To, own.device}); !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	return list
}

// noteOffers records since when each of a linked edge's streams has had no accepted offer. An export that
// the edge has not reported yet may have one.
func (e *entry) noteOffers(now time.Time, exports []fleet.Export) {
	before := e.unoffered
	e.unoffered = nil
	offered := func(x *fleet.Export) bool { return x.Accepted || x.Inferred || x.Raw() }
	for i := range exports {
		if x := &exports[i]; !offered(x) {
			if e.unoffered == nil {
				e.unoffered = map[string]time.Time{}
			}
			e.unoffered[x.To] = cmp.Or(before[x.To], now)
		}
	}
	for i := range exports {
		if x := &exports[i]; offered(x) {
			delete(e.unoffered, x.To)
		}
	}
}

// hasFilled reports whether the edge's stored messages went to a stream of this hub. Otherwise its ledger
// may count those in another cluster.
func (e *entry) hasFilled(to string) bool {
	held := func(m fleet.Replaced) bool { return m.Held > 0 }
	return slices.ContainsFunc(e.exports, func(x fleet.Export) bool {
		if x.To != to {
			return false
		}
		if x.Accepted || x.Held > 0 {
			return true
		}
		predecessorFilled := x.Epoch != 0 && slices.ContainsFunc(x.Replaced, held)
		return predecessorFilled && indexOf(e.edge.Exports, &x) >= 0
	})
}

// countOwnMissing is countMissing for the edge's present device.
func (e *entry) countOwnMissing(now time.Time, s *Share) {
	var exports []*fleet.Export
	var parts []fleet.Replaced
	for x := range e.delivering() {
		if x.To != s.Stream {
			continue
		}
		exports, parts = append(exports, x), append(parts, ownPart(x))
	}
	held, missing, cause := s.compare(parts)
	for i, x := range exports {
		if missing[i] != x.Missing || held != x.Held {
			setMissing(now, x, held, missing[i], cause)
			e.show(x)
		}
	}
}

// ownPart returns an export's counts without those of replaced devices.
func ownPart(x *fleet.Export) fleet.Replaced {
	l := x.Counts()
	if x.Carried != nil {
		l = without(l, x.Carried)
	}
	return fleet.Replaced{Ledger: l, Held: x.Held, Missing: x.Missing}
}

func setMissing(now time.Time, x *fleet.Export, held, missing uint64, cause fleet.Cause) {
	l := x.Counts()
	recount(&l, x.Missing, missing, cause, now)
	x.Held, x.Missing = held, missing
	x.SetLedger(l)
}

// removed yields the exports that the edge no longer has, until closeRemoved has checked them. It omits
// one whose stream another export fills, because a position does not tell their messages apart.
func (e *entry) removed() iter.Seq2[*fleet.Export, Sender] {
	return func(yield func(*fleet.Export, Sender) bool) {
		own := idOf(&e.edge)
		for j := range e.exports {
			x := &e.exports[j]
			fills := func(y fleet.Export) bool { return y.Target() == x.To }
			ended := x.Accepted && !e.gone && !slices.ContainsFunc(e.edge.Exports, fills)
			if ended && !yield(x, Sender{own.account, x.To, own.device}) {
				return
			}
		}
	}
}

// closeRemoved counts what the hub lacks of a removed export. The hub may have refused its last offers,
// and only an accepted one tells the edge of a loss. The stream may be deleted afterwards without one.
func (e *entry) closeRemoved(now time.Time, x *fleet.Export, s *Share) {
	held, missing, cause := s.compare([]fleet.Replaced{ownPart(x)})
	if missing[0] == 0 {
		if e.closedAt == nil {
			e.closedAt = map[string]uint64{}
		}
		x.Accepted, x.Held, e.closedAt[x.Key] = false, 0, s.Msgs
		return
	}
	setMissing(now, x, held, missing[0], cause)
	e.show(new(removedRow(x)))
}

// withdrawMissing undoes countOwnMissing for an edge that has returned. The edge sends those messages
// again, or counts them itself.
func withdrawMissing(now time.Time, x *fleet.Export) {
	if x.Missing > 0 {
		l := x.Counts()
		recount(&l, x.Missing, 0, fleet.Other, now)
		x.SetLedger(l)
	}
	x.Held, x.Missing = 0, 0
}

// keepMissing carries the result of countOwnMissing over to a new report of an export that still has no
// accepted offer. counted is the former description, and stored its count without that result. If the
// edge reports another count, it has had an offer accepted meanwhile, and knows better.
func keepMissing(x, counted *fleet.Export, stored uint64) {
	l := x.Counts()
	if x.Epoch != counted.Epoch || l.Stored != stored {
		return
	}
	x.Held, x.Missing = counted.Held, counted.Missing
	if x.Missing > 0 {
		before := counted.Counts()
		l.Stored = before.Stored
		for _, c := range hubCauses {
			l.Lost[c] = before.Lost[c]
		}
		x.SetLedger(l)
	}
}

// replacedOf yields each export that has counts of a replaced device, with a copy of those.
func (e *entry) replacedOf(from Sender) iter.Seq2[*fleet.Export, fleet.Replaced] {
	return func(yield func(*fleet.Export, fleet.Replaced) bool) {
		for j := range e.exports {
			x := &e.exports[j]
			i := slices.IndexFunc(x.Replaced, func(m fleet.Replaced) bool { return m.ID == from.Device })
			if i >= 0 && x.To == from.Stream && x.Carried != nil && !yield(x, x.Replaced[i]) {
				return
			}
		}
	}
}

// hubCauses are the causes for which a stream of the hub may lack messages that it had stored.
var hubCauses = []fleet.Cause{fleet.HubDeleted, fleet.HubRestored, fleet.HubDamaged}

// recount moves messages between stored and lost, when the number that the hub lacks has changed.
func recount(l *fleet.Ledger, before, missing uint64, cause fleet.Cause, now time.Time) {
	if missing > before {
		l.Stored -= min(l.Stored, missing-before)
		l.Lost[cause].Add(missing-before, now)
		return
	}
	found := before - missing
	l.Stored += found
	for _, c := range hubCauses {
		n := min(found, l.Lost[c].Msgs)
		found -= n
		l.Lost[c] = above(l.Lost[c], fleet.Count{Msgs: n})
	}
}
