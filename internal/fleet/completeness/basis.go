package completeness

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// This file turns a site's logs into the basis of its watermarks. below.go takes that into head office's log.

// ExportedStream is a stream that a site exports. Subjects is set for an export by subject.
type ExportedStream struct {
	Account, Stream string
	Subjects        []string
	Trimmed         bool // its export began after its first sequence
}

// StreamID names the stream.
func (x ExportedStream) StreamID() accounts.StreamID { return accounts.StreamOf(x.Account, x.Stream) }

// Supply describes the edges behind a site's exports to one stream of its head office.
type Supply struct {
	Statements []Statement
	// Indirect says that an edge fills another stream than the exported ones. Its watermarks then prove nothing.
	Indirect bool
	Trimmed  bool // as in [fleet.Basis]
	// Doubt says why the statements may omit an edge's messages. The site then gives no watermark.
	Doubt string
}

// maxBasis is how many periods a basis has before neighbours merge. Each pair of state and cause keeps one.
const maxBasis = 32

// Basis returns the time up to which no edge waits, but at most limit, and the exceptions. Times are the site's.
// It reads the pasts of split statements only if c does not have the exceptions yet.
func (s *Supply) Basis(limit time.Time, c *Condensed) (through time.Time, _ *fleet.Basis) {
	through, basis := limit, &fleet.Basis{Trimmed: s.Trimmed, Completeness: len(s.Statements)}
	var pasts []uint64
	for i := range s.Statements {
		st := &s.Statements[i]
		if st.Past != nil {
			pasts = append(pasts, st.Past.ID)
		}
		for _, f := range st.signedFindings() {
			if f.State != Waiting {
				continue
			}
			_, marked := st.Watermarks[f.Device]
			basis.Reopens = basis.Reopens || f.Reopens || !marked
			switch tied := basis.Brief && f.Since.Equal(through); {
			case f.Since.Before(through), tied && !st.Delay.Brief:
				through, basis.Delay, basis.Brief = f.Since, "its edge "+st.Edge+": "+st.Delay.Text, st.Delay.Brief
			case tied: // nobody knows yet which is the slow one
				basis.Delay = "some of its edges: " + st.Delay.Text
			}
		}
	}
	recent := s.exceptions(func(st Statement) Statement { return st })
	if !c.holds(pasts, recent, through) {
		*c = Condensed{pasts: pasts, recent: recent, through: through}
		c.condense(s.exceptions(Statement.Whole))
	}
	basis.Periods = c.periods
	return through, basis
}

func (s Statement) signedFindings() []Finding {
	return applyClosures(mergeFindings([]Statement{s}), s.Closures)
}

// exceptions returns the findings that head office needs, of a part of each statement.
func (s *Supply) exceptions(part func(Statement) Statement) (list []Finding) {
	if s.Indirect {
		list = append(list, Finding{State: Unknown, Cause: Indirect})
	}
	for _, st := range s.Statements {
		for _, f := range part(st).signedFindings() {
			if f.State != Waiting && f.Cause != Ended {
				list = append(list, Finding{Period: f.Period})
			}
		}
	}
	return list
}

// Condensed keeps the periods of a site's last basis, and what they follow from. Most watermarks change none of that.
type Condensed struct {
	periods []json.RawMessage

	pasts   []uint64
	recent  []Finding
	through time.Time
	assumed []time.Time // the ends of the assumed findings
}

func (c *Condensed) holds(pasts []uint64, recent []Finding, through time.Time) bool {
	same := func(a, b Finding) bool { return a.Equal(b.Period) }
	passed := func(end time.Time) bool { return end.Before(through) != end.Before(c.through) }
	return slices.Equal(pasts, c.pasts) && slices.EqualFunc(recent, c.recent, same) && !slices.ContainsFunc(c.assumed, passed)
}

func (c *Condensed) condense(findings []Finding) {
	for i := range findings {
		f := &findings[i]
		if f.State != Assumed {
			continue
		}
		c.assumed = append(c.assumed, f.Until)
		if !f.Until.Before(c.through) { // so it need not be sent with each watermark
			f.Until = time.Time{}
		}
	}
	for _, f := range condense(findings, maxBasis) {
		c.periods = append(c.periods, encodePeriod(f.Period))
	}
}

// maxEncoded is the size in bytes of a period that fits a report.
const maxEncoded = 2 << 10

// atSite stands for sign-offs that head office does not get.
func atSite(at time.Time) SignOff {
	return SignOff{By: "the site", At: at, Reason: "the site has the reasons"}
}

func encodePeriod(p Period) json.RawMessage {
	doc, _ := json.Marshal(p) // an impossible time gives null, which head office takes for unknown
	if len(doc) > maxEncoded {
		p.SignOff = atSite(p.At)
		doc, _ = json.Marshal(p)
	}
	return doc
}

// condense merges findings of one state and cause: those that overlap, and then the nearest until n are left.
// Open gaps merge last. No time gets a better state. It reuses its argument.
func condense(list []Finding, n int) []Finding {
	slices.SortStableFunc(list, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Cause, b.Cause), a.Since.Compare(b.Since))
	})
	list = mergeWhere(list, func(_ int, a, b *Finding) bool { return a.Overlaps(b.Interval) })
	var joints []int // the findings that can merge into their predecessors
	for i := 1; i < len(list); i++ {
		if sameKind(&list[i-1], &list[i]) {
			joints = append(joints, i)
		}
	}
	distance := func(i int) time.Duration { return list[i].Since.Sub(list[i-1].Until) }
	slices.SortStableFunc(joints, func(i, j int) int {
		byState := slices.Index(States, list[i].State) - slices.Index(States, list[j].State)
		return cmp.Or(byState, cmp.Compare(distance(i), distance(j)))
	})
	chosen := make([]bool, len(list))
	for _, i := range joints[:min(len(joints), max(len(list)-n, 0))] {
		chosen[i] = true
	}
	return mergeWhere(list, func(i int, _, _ *Finding) bool { return chosen[i] })
}

func sameKind(a, b *Finding) bool { return a.State == b.State && a.Cause == b.Cause }

// mergeWhere merges the selected findings into their predecessors of the same kind.
func mergeWhere(list []Finding, selects func(i int, previous, f *Finding) bool) []Finding {
	merged := list[:0]
	for i, f := range list {
		n := len(merged)
		if n == 0 || !sameKind(&merged[n-1], &f) || !selects(i, &merged[n-1], &f) {
			merged = append(merged, f)
			continue
		}
		m := &merged[n-1]
		m.Interval = m.Join(f.Interval)
		m.Missing = sum(m.Missing, f.Missing)
		m.Reopens = m.Reopens || f.Reopens
		m.Found = fleet.Later(m.Found, f.Found)
		if m.SignOff != f.SignOff {
			m.SignOff = atSite(fleet.Later(m.At, f.At))
		}
	}
	return merged
}
