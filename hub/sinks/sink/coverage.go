package sink

import (
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// This file decides which periods a position covers, and which completeness logs count. It does no I/O.

// statementLag is how long the completeness logs may take to notice a new computer or export.
const statementLag = 10 * time.Second

// The digests of a position that covers no periods yet.
const (
	newPosition = "new" // the sink fills the destination from the stream's start
	OldPosition = "old" // a release without periods has written it
)

// coverage ties the periods to a position.
type coverage struct {
	Digest    string    `json:"digest,omitempty"`
	Began     time.Time `json:"began,omitzero"`     // earlier time is unknown, unless it is final already
	Confirmed time.Time `json:"confirmed,omitzero"` // endless final periods are certain up to here
	Whole     bool      `json:"whole,omitempty"`    // the periods would show the loss of any edge

	Lost      time.Time `json:"lost,omitzero"`      // the time of the latest loss
	Unwritten loss      `json:"unwritten,omitzero"` // the losses that the periods do not show yet
	Unlisted  loss      `json:"unlisted,omitzero"`  // those that may concern edges which have no periods yet

	// Found is when a count last opened a gap. An earlier sign-off does not close it.
	Found time.Time `json:"found,omitzero"`
	// Suspect is the sequence at which a table's newest row was missing, until the periods have the result of the [check].
	Suspect uint64 `json:"suspect,omitzero"`
}

// loss sums up events of the kinds [Gap] and [Missing].
type loss struct {
	Time  time.Time `json:"time"`
	Count uint64    `json:"count,omitempty"`
	Rows  bool      `json:"rows,omitempty"` // written rows are gone, so any time may lack some
}

func (c *coverage) lose(x loss) {
	c.Lost = fleet.Later(c.Lost, completeness.Stamp(x.Time))
	for _, sum := range []*loss{&c.Unwritten, &c.Unlisted} {
		*sum = loss{c.Lost, sum.Count + x.Count, sum.Rows || x.Rows}
	}
}

// doubt makes the time before t unknown.
func (c *coverage) doubt(t time.Time) { c.Began = fleet.Later(c.Began, completeness.Stamp(t)) }

// beginCoverage gives a position its first coverage. existed says that the destination had the position.
func (p *Position) beginCoverage(existed bool, now time.Time) {
	c := &p.State.Periods
	if c.Digest != "" {
		return
	}
	c.Digest = newPosition
	if existed {
		c.Digest = OldPosition
	}
	if p.Missed+p.State.Before.Count > 0 || hasKind(p.State.Latest, Missing) {
		c.doubt(now)
	}
}

// roster says on whom the periods of an edge depend. It shows what silent or restored completeness logs leave out.
type roster struct {
	Clusters []string `json:"c"`
	// Awaited has a hash of each computer that has given a watermark, and owes another. Lost has those that the completeness logs have lost.
	Awaited []uint32 `json:"a,omitempty"`
	Lost    []uint32 `json:"l,omitempty"`
}

func (r roster) equal(o roster) bool {
	return slices.Equal(r.Clusters, o.Clusters) && slices.Equal(r.Awaited, o.Awaited) && slices.Equal(r.Lost, o.Lost)
}

// after returns the roster that follows from statements.
func (r roster) after(statements []completeness.Statement) (next roster) {
	hash := func(device string) uint32 { return crc32.ChecksumIEEE([]byte(device)) }
	var named []uint32
	for i := range statements {
		s := &statements[i]
		next.Clusters = append(next.Clusters, s.Cluster)
		for device := range s.Watermarks {
			named = append(named, hash(device))
		}
		for _, f := range s.Pending {
			named = append(named, hash(f.Device))
			if _, marked := s.Watermarks[f.Device]; marked && !slices.Contains(next.Awaited, hash(f.Device)) {
				next.Awaited = append(next.Awaited, hash(f.Device))
			}
		}
	}
	next.Lost = slices.DeleteFunc(slices.Concat(r.Lost, r.Awaited), func(h uint32) bool { return slices.Contains(named, h) })
	return next
}

// loses reports whether next lacks a computer that r awaits.
func (r roster) loses(next roster) bool {
	return slices.ContainsFunc(r.Awaited, func(h uint32) bool { return slices.Contains(next.Lost, h) })
}

// streamStatements has the statements of a sink's stream at one time.
type streamStatements struct {
	account, stream string

	time      time.Time                           // before the clusters were asked
	edges     map[string][]completeness.Statement // empty for an edge whose completeness log has been deleted since an earlier answer
	silent    map[string]string
	omissions []completeness.Omission // of all streams
}

// sheet is all that a destination stores about periods. Methods return a new one.
type sheet struct {
	coverage
	periods Periods
	rosters map[string]roster
	heads   map[string]head // are not stored; only [sheet.after] may change an edge's periods and keep its head
}

// verified takes back the final periods, unless the position covers exactly these. The completeness logs then prove them again.
func (s sheet) verified() sheet {
	covered := s.Digest == s.periods.digest()
	if covered && !s.Unwritten.Rows {
		return s
	}
	if !covered && s.Digest != newPosition {
		s.doubt(fleet.Later(s.Lost, s.Found)) // the periods may have lost the sink's gaps
	}
	s.periods, s.heads = maps.Clone(s.periods), nil
	for edge, list := range s.periods {
		if completeness.Unlogged(list) { // it needs no rows
			continue
		}
		if s.Digest == newPosition {
			list = timeline(list).withoutLosses()
		}
		s.periods[edge] = timeline(list).takeBack(time.Time{})
	}
	s.Digest = s.periods.digest()
	return s
}

// after returns the sheet that holds once the destination has all messages that the stream had at the time of b.
// It leaves the digest to the caller.
func (s sheet) after(b *streamStatements, epoch uint64) sheet {
	stored := s.periods
	s.periods = stored.logged()
	next := sheet{
		coverage: s.coverage,
		periods:  make(Periods, len(s.periods)),
		rosters:  make(map[string]roster, len(s.rosters)),
		heads:    make(map[string]head, len(s.heads)),
	}
	next.Unwritten, next.Whole = loss{}, len(b.silent) == 0 && len(b.edges) > 0
	update := func(edge string) {
		list, r, h := s.followEdge(edge, b, epoch)
		if h != (head{}) {
			next.heads[edge] = h
		}
		if list != nil {
			next.periods[edge] = list
		}
		if !r.equal(roster{}) {
			next.rosters[edge] = r
		}
		next.Whole = next.Whole && list.last().State != completeness.Unknown
	}
	for edge := range s.periods {
		update(edge)
	}
	for edge := range b.edges {
		if s.periods[edge] == nil {
			update(edge)
		}
	}
	maps.Copy(next.periods, b.unlogged(next.periods, stored))
	if len(b.silent) == 0 {
		next.Confirmed = b.time.Add(-statementLag)
		if next.Confirmed.After(s.Unlisted.Time) {
			next.Unlisted = loss{}
		}
	}
	return next
}

// edgeAfter returns the periods of an edge that follow from list and all its statements. routine says that no loss,
// silence or doubt has had a part in them.
func (s sheet) edgeAfter(edge string, list timeline, all []completeness.Statement, b *streamStatements, epoch uint64) (_ timeline, _ roster, routine bool) {
	r := s.rosters[edge]
	lost := s.Unwritten
	if list == nil {
		lost = s.Unlisted
	}
	_, listed := b.edges[edge]
	proofs := slices.DeleteFunc(slices.Clone(all), lacksLines)
	silent := func(cluster string) bool { _, ok := b.silent[cluster]; return ok }
	ofOtherEpoch := func(st completeness.Statement) bool { return st.Epoch != epoch }
	// A silent cluster may have the completeness logs of an edge that is new, or of which a computer is missing.
	mayBeInSilentCluster := len(b.silent) > 0 && (len(r.Clusters) == 0 || len(proofs) == 0 || r.loses(r.after(proofs)))
	if mayBeInSilentCluster || slices.ContainsFunc(r.Clusters, silent) || slices.ContainsFunc(proofs, ofOtherEpoch) {
		return list.expire(s.Confirmed).lose(lost), r, false
	}
	owesNothing := listed && len(all)+len(r.Awaited) == 0
	if owesNothing && len(list) <= 1 && list.last().State == completeness.Waiting {
		return nil, roster{}, false // the export has ended before it ran
	}

	e := s.weigh(all, proofs, b.time)
	end := e.periods.last()
	provenAfterEnd := end.Cause == completeness.Ended && end.Since.Before(list.proven())
	if provenAfterEnd && len(r.Awaited)+len(r.Lost) > 0 {
		proofs, e = nil, s.weigh(all, nil, b.time) // restored completeness logs do not know that the export has returned
	}
	e.periods = b.doubted(edge, e.periods)
	next := r.after(proofs)
	e.whole = len(proofs) > 0 && len(next.Lost) == 0
	if !list.last().Equal(storable(e.periods.last())) {
		list = list.expire(s.Confirmed)
	}
	list = list.lose(lost)
	if len(proofs) == 0 || r.loses(next) {
		list = list.orphan()
	}
	list = list.follow(e, s.Lost)
	if len(b.silent) > 0 { // the name may have returned there
		list = list.expire(s.Confirmed)
	}
	omitted := slices.ContainsFunc(b.omissions, func(o completeness.Omission) bool { return o.Edge == edge })
	return list, next, e.whole && lost.Time.IsZero() && len(b.silent) == 0 && !omitted
}

// weigh takes the closures of all statements, and the rest from proofs.
func (c *coverage) weigh(all, proofs []completeness.Statement, now time.Time) *evidence {
	e := &evidence{time: now, found: c.Found}
	var bare completeness.Statement
	for i := range all {
		e.closures = append(e.closures, all[i].Closures...)
		if lacksLines(all[i]) {
			bare.Closures = append(bare.Closures, all[i].Closures...)
		}
	}
	if len(proofs) == 0 {
		return e
	}
	for i := range proofs {
		for _, f := range slices.Concat(proofs[i].Findings, proofs[i].Pending) {
			if f.Cause != "" && f.Cause != completeness.Ended && f.State != completeness.Waiting {
				e.gaps = append(e.gaps, f)
			}
		}
	}
	slices.SortFunc(e.gaps, func(a, b completeness.Finding) int { return a.Since.Compare(b.Since) })
	bare.Began = c.Began
	e.periods = completeness.Periods(append(slices.Clip(proofs), bare))
	return e
}

// lacksLines reports whether a completeness log only holds closures.
func lacksLines(s completeness.Statement) bool {
	ended := func(f completeness.Finding) bool { return f.Cause == completeness.Ended }
	return len(s.Watermarks)+len(s.Pending) == 0 && !slices.ContainsFunc(s.Findings, ended)
}
