package completeness

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

var start = time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)

// shop drives a log as a hub does. Each step takes an hour, and periods are written in hours.
type shop struct {
	*Log
	t         *testing.T
	now       time.Time
	plan      Plan
	stream    Stream
	computers []*computer
	timetable Timetable
	others    []*Log // of exports that no computer runs
	reload    bool   // the hub restarts after each step
}

type computer struct {
	fleet.Edge
	Standing
	shop     *shop
	ledger   fleet.Ledger
	row      fleet.ExportReport
	arrivals fleet.Arrivals
	supply   *Supply // of a site
	basis    Condensed
	ended    bool // the hub has yet to see the end of its link
}

// scenario runs a test on a log that stays in memory, and on one that is read from its record after each step.
func scenario(t *testing.T, name string, run func(s *shop, pc *computer)) {
	for _, reload := range []bool{false, true} {
		t.Run(fmt.Sprint(name, "/reload=", reload), func(t *testing.T) {
			s := newShop(t)
			s.reload = reload
			run(s, s.join("old"))
		})
	}
}

func newShop(t *testing.T) *shop {
	return &shop{
		Log: &Log{Name: Name{"$G", "SALES", "leeds"}}, t: t, now: start, plan: Plan{Exports: exportTo("SALES")},
		stream: Stream{Epoch: 1, Ends: map[uint64]uint64{1: 0}, Settled: true, Shares: map[string]uint64{}},
	}
}

func exportTo(stream string) []plan.Export {
	return []plan.Export{{Subjects: []string{"pos.>"}, To: stream}}
}

func (s *shop) join(device string) *computer {
	pc := &computer{shop: s, ID: device, KnowsRules: true, row: fleet.ExportReport{Subjects: []string{"pos.>"}, To: "SALES", Key: ">SALES", Epoch: 1}}
	pc.row.Audit = &fleet.Audit{}
	pc.Watermarking = fleet.Watermarking{Whole: true}
	s.plan.Device, s.plan.Joined, s.stream.Shares[device] = device, s.now, 0
	s.computers = append(s.computers, pc)
	pc.link()
	return pc
}

// replace lets a successor join, which was invited so many hours ago.
func (pc *computer) replace(invited int) *computer {
	pc.Out, pc.Cause, pc.Invited = pc.shop.now, Replaced, pc.shop.now.Add(-time.Duration(invited)*time.Hour)
	return pc.shop.join("new")
}

func (pc *computer) link() {
	pc.Online, pc.Stopped, pc.Connected, pc.Watermarking.Final, pc.row.Watermark = true, false, pc.shop.now, time.Time{}, fleet.Watermark{}
}

func (pc *computer) cut() { pc.Online, pc.ended, pc.Seen = false, true, pc.shop.now }

func (pc *computer) stop() {
	pc.cut()
	pc.Stopped, pc.Watermarking.Final = true, pc.Seen
	pc.answer()
}

func (pc *computer) answer() {
	if pc.ledger.Waiting == 0 {
		pc.row.Watermark.Asked, pc.row.Watermark.Through = pc.Seen, pc.Seen
		if pc.Site {
			pc.row.Watermark.Through, pc.row.Watermark.Basis = pc.supply.Basis(pc.Seen, &pc.basis)
		}
	}
}

func (pc *computer) deliver(n uint64) {
	pc.ledger.Stored += n
	pc.shop.stream.Shares[pc.ID] += n
	pc.shop.stream.Ends[pc.shop.stream.Epoch] += n
}

func (pc *computer) lose(c fleet.Cause, n uint64) { pc.ledger.Lost[c].Add(n, pc.shop.now) }

// restore gives the stream a history that ends after the first n messages, which are all of one computer.
func (s *shop) restore(pc *computer, n uint64) {
	s.stream.Epoch++
	s.stream.Ends, s.stream.Shares[pc.ID], s.stream.Since = map[uint64]uint64{1: n, s.stream.Epoch: n}, n, s.now
}

func (s *shop) scan() {
	s.Follow(s.now, &s.plan)
	for _, pc := range s.computers {
		l := s.Line(pc.ID)
		if pc.Online {
			pc.Seen = s.now
			pc.answer()
		}
		if pc.Online || pc.ended {
			x := fleet.Export{ExportReport: pc.row, Accepted: !pc.row.Retired}
			x.SetLedger(pc.ledger)
			x.Arrivals = pc.arrivals
			pc.Exports, pc.ended = []fleet.Export{x}, false
			s.Observe(s.now, l, &pc.Edge, s.now)
			s.NoteArrivals(s.now, l, &pc.Edge, s.timetable.Calendar)
		}
		s.Judge(s.now, l, &pc.Standing)
	}
	s.Check(s.now, &s.stream)
	for _, b := range s.others {
		b.Follow(s.now, &s.plan)
	}
	CloseHours(append([]*Log{s.Log}, s.others...), &s.timetable, s.now)
	for _, l := range s.Lines {
		s.checkInvariants(l)
	}
	if len(s.Gaps) < 50 { // it is slow
		s.checkMemo()
	}
}

// checkMemo compares what the log remembers with what it would work out now.
func (s *shop) checkMemo() {
	fresh := *s.Log
	fresh.memo = memo{}
	if got, want := s.review(), fresh.review(); !reflect.DeepEqual(got, want) {
		s.t.Fatalf("the review is %+v, not %+v", got, want)
	}
	if got, want := Periods([]Statement{s.Split().Whole()}), Periods([]Statement{s.Statement()}); !reflect.DeepEqual(got, want) {
		s.t.Fatalf("the split statement gives\n%s, not\n%s", format(got), format(want))
	}
}

// checkInvariants checks what the comment of [Line] says.
func (s *shop) checkInvariants(l *Line) {
	out, ended := !l.Out.IsZero(), l.End != ""
	byTime := func(a, b watermark) int { return a.Through.Compare(b.Through) }
	for rule, holds := range map[string]bool{
		"a doubted line is out, and has not ended": l.Doubt == nil || out && !ended,
		"only an export's end ends a current line": !ended || out || l.End == unexported,
		"the marks ascend":                         slices.IsSortedFunc(l.Watermarks, byTime),
		"no mark passes Reached":                   !l.through().After(l.Reached),
		"a signed line has its signature":          l.End != signed || l.Signed != nil,
		"an open line has no signature":            ended || l.Signed == nil,
		"its gaps are open":                        !slices.ContainsFunc(l.gaps(), func(g *gap) bool { return g.State != Gap }),
		"a lack has a count":                       l.Lack == nil || l.Lack.Missing != nil,
	} {
		if !holds {
			s.t.Fatalf("broken: %s: %s", rule, s.record())
		}
	}
}

// step lets an hour pass, and compares the periods.
func (s *shop) step(want string) {
	s.t.Helper()
	s.now = s.now.Add(time.Hour)
	s.scan()
	if s.reload {
		record := s.record()
		s.Log = &Log{}
		if err := json.Unmarshal(record, s.Log); err != nil {
			s.t.Fatal(err)
		}
	}
	if got := format(Periods([]Statement{s.Statement()})); got != want {
		s.t.Fatalf("at %v:\n got %s\nwant %s", s.now.Sub(start), got, want)
	}
}

func (s *shop) record() []byte {
	record, err := json.Marshal(s.Log)
	if err != nil {
		s.t.Fatal(err)
	}
	return record
}

func (s *shop) closeGaps() {
	for _, p := range Periods([]Statement{s.Statement()}) {
		if p.State == Gap {
			s.Close(Closure{Interval: p.Interval, SignOff: SignOff{"admin", s.now, "keyed in"}})
		}
	}
}

func (s *shop) wantAlarm(want bool) {
	s.t.Helper()
	if got := s.Summary().Alarm; (got != nil) != want {
		s.t.Fatalf("the alarm is %v", got)
	}
}

// format writes the states of periods, with the hours between them.
func format(periods []Period) string {
	var words []string
	for _, p := range periods {
		word := strings.TrimSuffix(string(p.State)+":"+string(p.Cause), ":")
		if p.Missing != nil {
			word += fmt.Sprint(":", *p.Missing)
		}
		if words = append(words, word); !p.Until.IsZero() {
			words = append(words, fmt.Sprintf("%.3g", p.Until.Sub(start).Hours()))
		}
	}
	return strings.Join(words, " ")
}
