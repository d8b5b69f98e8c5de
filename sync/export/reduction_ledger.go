package export

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
	"petiole/sync/internal/display"
	"petiole/sync/reduce"
)

// In the ledger of a rule's readings the derived stream takes the hub's part: a reading counts as
// stored once it is reduced.

// reducerTotals is the ledger's copy of the counts in a derived stream. It outlasts that stream, and
// shows if the stream has lost records.
type reducerTotals struct {
	Step     uint64         `json:"step,omitempty"` // 0 once the rule has ended
	Readings fleet.Readings `json:"readings,omitzero"`
	Damaged  fleet.Count    `json:"damaged,omitzero"` // as in progress
	Mixed    int64          `json:"mixed,omitempty"`  // likewise
	// UnreadableAt is the arrival of the last unreadable reading, in Unix nanoseconds.
	UnreadableAt int64 `json:"unreadable_at,omitempty"`
	// Rule is the rule in force. It is empty once that has ended, and a stored record may lack it.
	Rule string `json:"rule,omitempty"`
	// SkipsSince is when a rule with "read" began to skip every message, in Unix seconds, or 0.
	SkipsSince int64 `json:"skips_since,omitempty"`

	running   bool  // the totals come from a reducer of this link
	openSince int64 // its [reduce.Reducer.OpenSince]
}

func (r *Reduction) totals() reducerTotals {
	c := r.stored
	if r.core != nil {
		c = r.core.Counts()
	}
	t := reducerTotals{Step: r.Step, Damaged: r.Damaged, Mixed: r.Mixed, UnreadableAt: c.LastUnreadable.Time, Readings: fleet.Readings{
		Summarised: c.Summarised, Open: c.Open, Sent: c.Sent, Unchanged: c.Unchanged,
		Skipped: c.Skipped, Late: c.Late, Partial: c.Partial, Untracked: c.Untracked,
		Unreadable: fleet.Count{Msgs: c.Unreadable},
		Doubtful:   fleet.Count{Msgs: r.Doubtful.Odd.Summaries}, LastDoubtful: sources.Shorten(r.Doubtful.Odd.Source),
		Resumed: fleet.Count{Msgs: r.Doubtful.AfterPause.Summaries}, LastResumed: sources.Shorten(r.Doubtful.AfterPause.Source),
	}}
	t.Readings.LastUnreadable.Seq, t.Readings.LastUnreadable.Reason = c.LastUnreadable.Seq, c.LastUnreadable.Reason
	if r.core != nil && !r.Ended {
		t.Readings.Unmatched = display.Shorten(r.core.Unmatched(), 200) // it must fit a report
		t.Rule = r.core.Rule().String()
		t.running, t.openSince = true, r.core.OpenSince()
	}
	return t
}

func (t *reducerTotals) counts() reduce.Counts {
	c := &t.Readings
	return reduce.Counts{
		Summarised: c.Summarised, Open: c.Open, Sent: c.Sent, Unchanged: c.Unchanged,
		Skipped: c.Skipped, Late: c.Late, Partial: c.Partial, Untracked: c.Untracked,
		Unreadable: c.Unreadable.Msgs, LastUnreadable: reduce.Unreadable{Seq: c.LastUnreadable.Seq, Time: t.UnreadableAt, Reason: c.LastUnreadable.Reason},
	}
}

func (t *reducerTotals) doubtful() reduce.Doubts {
	c := &t.Readings
	return reduce.Doubts{
		Odd:        reduce.DoubtCount{Summaries: c.Doubtful.Msgs, Source: c.LastDoubtful},
		AfterPause: reduce.DoubtCount{Summaries: c.Resumed.Msgs, Source: c.LastResumed},
	}
}

// dateRise dates a count when its rise is found, so that an event in an old backlog gets its day of attention too.
// It reports whether the count has only earlier events.
func dateRise(c *fleet.Count, had fleet.Count) (old bool) {
	if c.Msgs > had.Msgs {
		c.Last = fleet.Second(time.Now())
	} else if c.Msgs > 0 {
		old = true
		c.Last, c.Heard = had.Last, had.Heard
	}
	return old
}

// update replaces the totals.
func (t *reducerTotals) update(next reducerTotals) {
	dateRise(&next.Readings.Doubtful, t.Readings.Doubtful)
	dateRise(&next.Readings.Resumed, t.Readings.Resumed)
	edited := t.Rule != "" && t.Rule != next.Rule
	old := dateRise(&next.Readings.Unreadable, t.Readings.Unreadable)
	if old && (t.Readings.LastUnreadable.FormerRule || edited) {
		next.Readings.LastUnreadable.FormerRule = true
	}
	was, is := &t.Readings, &next.Readings
	noneRead := is.Reduced()-is.Skipped == was.Reduced()-was.Skipped
	if !rule.IsStrict(next.Rule) && noneRead {
		next.SkipsSince = t.SkipsSince
		if is.Skipped > was.Skipped {
			next.SkipsSince = cmp.Or(t.SkipsSince, time.Now().Unix())
		}
	}
	*t = next
}

// withoutSkipped corrects the time of the export's last message. Skipped ones must not satisfy `expect`,
// because a device may have renamed all its fields.
func (t *reducerTotals) withoutSkipped(l latest) latest {
	if t.SkipsSince != 0 {
		l.Time = min(l.Time, t.SkipsSince)
	}
	return l
}

// review is [fleet.Ledger.Review].
func (t *reducerTotals) review(now time.Time) {
	if r := &t.Readings; r.Unreadable.Msgs+r.Doubtful.Msgs+r.Resumed.Msgs > 0 {
		l := fleet.Ledger{Readings: t.Readings}
		l.Review(now)
		t.Readings = l.Readings
	}
}

// addTo completes the sum of a record's streams.
func (t *reducerTotals) addTo(sum *fleet.Ledger) {
	more := fleet.Ledger{Readings: t.Readings}
	more.Lost[fleet.Damaged] = t.Damaged
	sum.Add(&more)
	sum.Stored -= min(sum.Stored, t.Damaged.Msgs)
}

// reduction returns the totals from which a reducer without a state continues, and the ID of the
// latest restore. After a crash the holds may show more reduced readings than the totals. Those count
// as the rule's usual outcome.
func (x *Ledger) reduction(changes bool) (t reducerTotals, restore uint32) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	t = x.record.Reducer
	stored := x.view().Counts.Stored
	if more := stored - min(stored, t.Readings.Reduced()); changes {
		t.Readings.Unchanged += more
	} else {
		t.Readings.Summarised += more
	}
	return t, x.record.Restore.ID
}

// doubts counts the events after which the hub's last value of a subject may not be the last one that a
// rule of changes has sent.
type doubts struct {
	Lost     uint64 `json:"lost,omitempty"` // results, other than rejected ones
	Rejected uint64 `json:"rejected,omitempty"`
	Renewals uint64 `json:"renewals,omitempty"` // as in balance
}

// resultsRecord returns the record of the other half of the rule's export. The caller holds all.mu.
func (x *Ledger) resultsRecord() *record {
	to, _ := plan.CutRawRow(x.record.To)
	return x.all.record(&Spec{Account: x.record.Account, Stream: plan.ReducedStream(to), To: to})
}

// results describes the other half of the rule's export, with the hub's position if it is getting them.
func (x *Ledger) results() (d doubts, through uint64, sending bool) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	r := x.resultsRecord()
	for _, l := range r.Streams {
		d.Renewals += l.Renewals
		if l.sending {
			through, sending = l.Through, true
		}
	}
	for _, l := range r.counts() {
		d.Lost += l.Lost.Total().Msgs - l.Lost[fleet.Rejected].Msgs
		d.Rejected += l.Lost[fleet.Rejected].Msgs
	}
	d.Lost += r.HubDamage.Msgs
	return d, through, sending
}

// position returns how far the current stream src is reduced, according to the ledger.
func (x *Ledger) position(src Source) position {
	p := position{UID: uidOf(src)}
	x.with(func(l *streamLedger) { p.Through, p.Msgs = l.Through, l.Counts.Stored })
	return p
}

// doneBefore returns the messages of src that former rules have reduced, or that the export has sent
// before it had a rule.
func (x *Ledger) doneBefore(src Source) []span {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	list := x.all.history.of(src, x.all.store.states)
	for _, r := range x.all.records {
		if l := r.find(src); plan.RawRow(r.To) == x.record.To && l != nil && l.Ended {
			list = append(list, span{Only: l.Only, Through: l.Done})
		}
	}
	return list
}

func (x *Ledger) noteReduction(t reducerTotals) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	x.record.Reducer.update(t)
}

// resumeReduction is [Ledger.Resume] for a reducer. The first position is that of the current stream.
// skips says that it leaves out readings which are not this export's to reduce.
func (x *Ledger) resumeReduction(positions []position, skips bool) {
	r, now := x.record, time.Now()
	x.all.Changed()
	x.all.Update(now)
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	for _, l := range r.Streams {
		i := slices.IndexFunc(positions, func(p position) bool { return p.UID == l.UID })
		if i < 0 {
			continue
		}
		var t StreamTally
		if l.src != nil {
			released := tally(l.src, r.To, 0, true).Hold.Through
			t = tally(l.src, r.To, max(positions[i].Through, released), false)
		}
		if t.Stopped || l.src == nil && !l.Ended {
			continue
		}
		l.pause()
		l.settleReduced(positions[i], &t, i == 0 && skips, now)
		l.sending = i == 0 && !l.Ended
	}
	r.report(x.all.log)
}

// settleEnded takes back the loss of a deleted stream's readings that were reduced just before a crash.
func (x *Ledger) settleEnded(positions []position) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	for _, l := range x.record.Streams {
		for _, p := range positions {
			if l.Ended && l.UID == p.UID && p.Msgs > l.Counts.Stored {
				l.settleReduced(p, &StreamTally{}, false, time.Now())
			}
		}
	}
}

// settleReduced corrects the counts by the reducer's position. t counts the readings after it.
func (l *streamLedger) settleReduced(p position, t *StreamTally, skips bool, now time.Time) {
	if !l.Ended {
		l.take(t.Taken)
	}
	l.Through, l.Counts.Stored = max(p.Through, t.Hold.Through), p.Msgs
	switch n := l.missing(t.Pending); {
	case n < 0: // readings that counted as lost had been reduced before they were removed
		left := l.recover(uint64(-n), fleet.Deleted, fleet.Dropped, fleet.Damaged, fleet.Unexported)
		l.Counts.Superseded -= min(left, l.Counts.Superseded)
	case n > 0 && l.Ended:
		l.lose(fleet.Deleted, uint64(n), now)
	case n > 0 && !skips:
		l.compare(t, hintsOf(l.src, 0, true), now)
	}
	l.looked = l.Through
	l.rebase(t.Pending)
}

// reduced records that all readings which were read are durably reduced.
func (x *Ledger) reduced(p position, t reducerTotals) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	x.record.Reducer.update(t)
	for _, l := range x.record.Streams {
		switch {
		case l.UID != p.UID:
		case l.Ended: // the stream was deleted after these readings had been read
			l.settleReduced(p, &StreamTally{}, false, time.Now())
		default:
			l.Through, l.Counts.Stored, l.inFlight = p.Through, p.Msgs, 0
		}
	}
}

// lastRestore returns the ID of the store's latest restore, or 0.
func (s *ledgerStore) lastRestore() (id uint32) {
	_, _ = s.get(restoreKey, &id) // get logs the error
	return id
}

// endReduction stores the last totals and positions of a rule, unless the ledger has them. The ledgers
// must not be open.
func (s *ledgerStore) endReduction(key string, t reducerTotals, last *progress) error {
	var r record
	b, err := s.get(recordPrefix+key, &r)
	ended := r.Reducer.Step == 0 && r.Reducer.Readings.Reduced() >= t.Readings.Reduced()
	if b == nil || ended {
		return err
	}
	t.Step = 0
	r.Reducer.update(t)
	r.advance(last)
	return s.put(&r)
}

// moveReduction continues the count of a rule's reduced readings, if `storage move` has given its streams to
// another account. key names its former ledger. The ledgers must not be open.
func (s *ledgerStore) moveReduction(key string, to *Spec) error {
	var former record
	if b, err := s.get(recordPrefix+key, &former); b == nil || former.Account == to.Account || former.Stream != to.Stream {
		return err
	}
	next := s.read(to)
	have, had := former.Reducer.Readings.Reduced(), next.Reducer.Readings.Reduced()
	if have <= had {
		return nil
	}
	next.Rest.Stored += have - had
	next.Reducer.Readings, next.Reducer.UnreadableAt = former.Reducer.Readings, former.Reducer.UnreadableAt
	return s.put(next)
}

// catchUpReduction stores the positions and totals of a rule that goes on, if a crash has kept them from
// the ledger. Reduced readings would otherwise look lost. The ledgers must not be open.
func (s *ledgerStore) catchUpReduction(t reducerTotals, p *progress) error {
	var r record
	b, err := s.get(recordPrefix+p.Ledger, &r)
	if b == nil || r.Reducer.Step > t.Step || !r.advance(p) {
		return err
	}
	r.Reducer.update(t)
	return s.put(&r)
}

// advance moves the streams' ledgers to the reducer's positions, and reports whether one was behind. By the
// hold alone, missing readings would count as reduced.
func (r *record) advance(to *progress) (moved bool) {
	for _, l := range r.Streams {
		if p, _ := to.position(l.UID); !l.Ended && p.Through > l.Through {
			l.Through, l.Counts.Stored, moved = p.Through, p.Msgs, true
		}
	}
	return moved
}
