package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/plan"
)

// State is the health of an edge.
type State string

// The states of edges.
const (
	Silent  State = "silent"  // the edge is not connected
	Behind  State = "behind"  // messages have been waiting for more than a minute
	Check   State = "check"   // the edge is not behind, but has a problem that needs checking
	Awaited State = "awaited" // the edge is expected to reconnect, because the hub has just started or lost a node
	Revoked State = "revoked" // no longer admitted by the hub
	InStep  State = "step"
)

// Verdict is the assessment of an edge: its state, and advice for the operator.
type Verdict struct {
	State State `json:"state"`
	// Since is when the state began. It is zero for states without a meaningful start.
	Since time.Time `json:"since,omitzero"`
	// Advice is one sentence on what to do. It may be empty.
	Advice string `json:"advice,omitempty"`
	// Act is true if an operator has to follow the advice.
	Act bool `json:"act,omitempty"`
	// Shared is true if many edges have the same trouble, and [Report.Advice] describes it.
	Shared bool `json:"shared,omitempty"`
	// Rank orders edges by urgency. The lowest rank is the most urgent.
	Rank int `json:"rank"`
}

const (
	maxLag         = time.Minute     // an edge counts as behind if its messages wait longer than this
	maxClockSkew   = time.Minute     // a larger offset between the clocks of edge and hub needs correcting
	reconnectGrace = 2 * time.Minute // how long edges get to reconnect after the hub has started or lost a node
	recentLoss     = 24 * time.Hour  // how long a loss needs an operator's attention
)

// The beginnings of advice that is about the hub.
const (
	hubClockAdvice = "Switch on time synchronisation at the hub: its clock is "
	hubNodeAdvice  = "Look at node "
)

// Judge sets the state and advice of each edge in the report, and sorts the edges with the worst
// first.
func (r *Report) Judge() {
	online := make(map[string]string) // maps each site (the first part of an edge's name) to one of its connected edges
	for i := range r.Edges {
		if e := &r.Edges[i]; e.Online {
			online[site(e.Name)] = e.Name
		}
	}
	off := r.hubClockLag()
	for i := range r.Edges {
		e := &r.Edges[i]
		e.Verdict = r.judge(e, site(e.Name) != "" && online[site(e.Name)] != "", off)
	}
	r.share()
	r.sortEdges()
}

// sortEdges puts the worst edges first. It sorts indexes, because an Edge is large.
func (r *Report) sortEdges() {
	edges, order := r.Edges, make([]int, len(r.Edges))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		a, b := &edges[i], &edges[j]
		return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(zeroLast(a.Since), zeroLast(b.Since)), a.Since.Compare(b.Since), strings.Compare(a.Name, b.Name), i-j)
	})
	for start := range order { // rotate each cycle of the permutation
		to := start
		for from := order[to]; from != start; from = order[to] {
			edges[to], edges[from] = edges[from], edges[to]
			order[to] = to
			to = from
		}
		order[to] = to
	}
}

// zeroLast is a sort key that puts zero times last.
func zeroLast(since time.Time) int {
	if since.IsZero() {
		return 1
	}
	return 0
}

// hubClockLag returns how far the hub's clock is behind, or 0. If the clocks of most edges differ
// from the hub's by about the same large amount, it assumes that the hub's clock is the wrong one.
func (r *Report) hubClockLag() time.Duration {
	var all []time.Duration
	for i := range r.Edges {
		if e := &r.Edges[i]; e.Online {
			all = append(all, e.Clock)
		}
	}
	if len(all) < 3 {
		return 0
	}
	slices.Sort(all)
	if most := all[len(all)/2]; most.Abs() > maxClockSkew && all[len(all)*3/4]-all[len(all)/4] < maxClockSkew {
		return most
	}
	return 0
}

// site returns the part of an edge's name before " / ", or "". Edges with the same site are
// neighbours.
func site(name string) string {
	s, _, ok := strings.Cut(name, " / ")
	if !ok {
		return ""
	}
	return s
}

func (e *Edge) refusedAdvice() string {
	return fmt.Sprintf("Look at its link to the hub: %s.", strings.TrimSuffix(e.Refused, "."))
}

// judge returns the verdict on one edge. neighbours is true if an edge of the same site is
// connected. off is how far the hub's clock is behind.
func (r *Report) judge(e *Edge, neighbours bool, off time.Duration) Verdict {
	var since time.Time // time of the oldest overdue message
	var behind []*Export
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Waiting > 0 && x.Paused == "" && r.Time.Sub(x.Oldest) > maxLag {
			behind = append(behind, x)
			if since.IsZero() || x.Oldest.Before(since) {
				since = x.Oldest
			}
		}
	}
	slow := e.slowestImport(r.Time)
	if slow != nil && slow.Error == "" && (since.IsZero() || slow.Oldest.Before(since)) {
		since = slow.Oldest
	}
	missed, oldest := r.missedHours(e)
	if missed != "" && (since.IsZero() || oldest.Before(since)) {
		since = oldest
	}
	connected := func(rank int, format string, args ...any) Verdict {
		v := Verdict{State: Behind, Since: since, Rank: rank, Act: rank < 4, Advice: fmt.Sprintf(format, args...)}
		if len(behind) == 0 && since.IsZero() {
			v.State = Check
		}
		return v
	}
	switch {
	case !e.Revoked.IsZero():
		return e.judgeRevoked(r.Time)
	case e.Stranger: // an unknown edge that was refused ranks after the known edges that need help
		return Verdict{State: Silent, Since: e.Seen, Rank: 3, Act: !e.BadLogin, Advice: e.refusedAdvice()}
	case !e.Online && r.Here == "" && r.awaits(e):
		advice := e.lossAdvice(r.Time) // report lost messages even while the edge is expected to reconnect
		return Verdict{State: Awaited, Rank: 5, Advice: advice, Act: advice != ""}
	case !e.Online && e.Refused != "":
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: e.refusedAdvice()}
	case !e.Online && r.Here != "" && e.Obstacle != "":
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: fmt.Sprintf("Look at its link to the hub: %s.", e.Obstacle)}
	case !e.Online && r.Here != "":
		advice := "Check that the hub runs, then the network cable and the router: the hub cannot be reached."
		if e.lossAdvice(r.Time) == "" && !e.Disk.Full && e.Disk.Limit == "" {
			advice += " Messages are kept here until then."
		}
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: advice}
	case !e.Online && e.Orphaned && slices.ContainsFunc(r.Hub.Nodes, func(n Node) bool { return n.Name == e.Node && !n.Well }):
		advice := fmt.Sprintf(hubNodeAdvice+"%s of the hub: it is down or cut off, and the edge has reached no other.", e.Node)
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: advice}
	case !e.Online && r.Rollout.onTrial(e.Name):
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: "Wait: it has restarted for an upgrade. If the new version does not link, the old one returns."}
	case !e.Online && neighbours:
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: "Check its power and network cable: its neighbours are in touch."}
	case !e.Online:
		return Verdict{State: Silent, Since: e.Seen, Rank: 1, Act: true, Advice: "Call the shop: are the router and the machine switched on?"}
	case e.Disk.Full:
		return connected(0, "Free space on its disk: it is full, and new messages are refused.")
	case e.Disk.Limit != "":
		return connected(0, "Raise %s there: its streams have reached it, and new messages are refused.", e.Disk.Limit)
	case e.Obstacle != "":
		return connected(2, "Look at its link to the hub: %s.", e.Obstacle)
	}
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Error != "" {
			return connected(2, "Look at the export to %s: %s.", x.To, strings.TrimSuffix(x.Error, "."))
		}
	}
	if advice := strings.TrimSpace(e.budgetAdvice() + " " + e.lossAdvice(r.Time)); advice != "" { // the budget may cause the loss, and defeat its remedy
		return connected(2, "%s", advice)
	}
	if i := slices.IndexFunc(behind, func(x *Export) bool { return x.Raw() && x.Leaves <= x.Comes }); i >= 0 {
		return connected(2, "Check its processor and its free space: the rule for %s does not keep up with the readings.", behind[i].Target())
	}
	if slices.ContainsFunc(behind, func(x *Export) bool { return x.Comes > 0 && x.Leaves <= x.Comes }) {
		if e.Budget != nil && e.Budget.Rate > 0 {
			return connected(2, "Raise its rate of %v or export less: more comes in than gets out.", e.Budget.Rate)
		}
		return connected(2, "Get a faster line or export less: more comes in than gets out.")
	}
	if advice := cmp.Or(e.importAdvice(), e.liveAdvice(r.Time), missed); advice != "" {
		return connected(2, "%s", advice)
	}
	if e.FailingCopy != "" {
		return connected(2, "Look at its stream %s.", e.FailingCopy)
	}
	if p := e.Plan; p != nil && p.Reason != "" && (p.State != plan.Pending || r.Here != "") {
		return connected(3, "Look at its new plan: %s.", strings.TrimSuffix(p.Reason, "."))
	}
	if p := e.Plan; p != nil && p.Warning != "" {
		return connected(3, "Correct its configuration: %s.", p.Warning)
	}
	if advice := cmp.Or(e.Upgrade.advice(r.Time), e.crashAdvice(r.Time), r.quietAdvice(e)); advice != "" {
		return connected(3, "%s", advice)
	}
	if (e.Clock - off).Abs() > maxClockSkew {
		return connected(3, "Switch on time synchronisation there: its clock is %s.", offset(e.Clock-off))
	}
	if off != 0 {
		return connected(3, hubClockAdvice+"%s.", offset(-off))
	}
	if len(behind) > 0 {
		var left time.Duration
		for _, x := range behind {
			l, ok := x.Left()
			switch {
			case ok:
			case e.Connected.IsZero() || r.Time.Sub(e.Connected) <= maxLag: // no transfer rate is known yet
				return connected(4, "Nothing to do: it begins to catch up.")
			default: // one large message may also take that long
				return connected(4, "Check its rate, its line and its traffic of higher priority if this lasts: its export to %s does not advance.", x.Target())
			}
			left = max(left, l)
		}
		return connected(4, "Nothing to do: in step again in %s.", Span(left))
	}
	if slow != nil {
		return connected(4, "Check its line if this lasts: its import of %s is catching up.", slow.Stream)
	}
	switch p := e.Plan; { // the edge's owner may delay the hub's plan or refuse parts of it, so neither raises an alarm
	case p != nil && p.Reason != "":
		return connected(4, "Ask its owner about its new plan: %s.", p.Reason)
	case p != nil && len(p.Refused) > 0:
		return connected(4, "Remove %q from its plan, or permit it there: %s.", p.Refused[0].Entry, p.Refused[0].Reason)
	}
	return Verdict{State: InStep, Rank: 6}
}

// judgeRevoked returns the verdict on a revoked edge. Its losses need attention as those of any edge. So
// does its backlog for a day, because that will not arrive by itself.
func (e *Edge) judgeRevoked(now time.Time) Verdict {
	var waiting uint64
	for i := range e.Exports {
		waiting += e.Exports[i].Waiting
	}
	v := Verdict{State: Revoked, Since: e.Revoked, Rank: 7, Advice: e.lossAdvice(now)}
	if waiting > 0 && !e.Moved && now.Sub(e.Revoked) < recentLoss {
		v.Advice = fmt.Sprintf("Invite it again, or keep its disk: it is revoked, and %s not reached the hub.", plural(waiting, "message has", "messages have"))
	}
	switch {
	case v.Advice != "":
		v.Rank, v.Act = 2, true
	case e.Refused != "":
		v.Advice = "A revoked device still dials, and the hub refuses it. Switch it off if it is yours."
	}
	return v
}

// awaits reports whether the edge is expected to reconnect: it was connected when the hub or its
// hub node stopped, and has not connected since.
func (r *Report) awaits(e *Edge) bool {
	if e.Absent {
		return false
	}
	if e.Orphaned && e.Refused == "" && r.Time.Sub(e.Seen) < reconnectGrace {
		return true
	}
	h := &r.Hub
	return !h.Stopped.IsZero() && !e.Seen.Before(h.Stopped.Add(-maxLag)) && !e.Seen.After(h.Started) && r.Time.Sub(h.Started) < reconnectGrace
}

// Left estimates the time until the backlog is empty at the current rates. It returns false if the
// backlog is not shrinking.
func (x *Export) Left() (time.Duration, bool) {
	if x.Leaves <= x.Comes {
		return 0, x.Waiting == 0
	}
	return time.Duration(min(float64(x.Waiting)/(x.Leaves-x.Comes), 1e9) * float64(time.Second)), true
}

// Label returns the export's subjects, or its stream if it has none.
func (x *Export) Label() string {
	if len(x.Subjects) > 0 {
		return strings.Join(x.Subjects, ", ")
	}
	return x.Stream
}

func offset(d time.Duration) string {
	if d > 0 {
		return Span(d) + " ahead"
	}
	return Span(-d) + " slow"
}

// Span formats a duration for display, such as "24 min" or "9 days".
func Span(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%d s", max(1, int(d.Round(time.Second)/time.Second)))
	case d < time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 3*time.Hour && d%time.Hour >= time.Minute:
		return fmt.Sprintf("%d h %d min", d/time.Hour, d%time.Hour/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%d days", d.Round(day)/day)
}

// Number writes n with commas: "2,140,599".
func Number(n uint64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
