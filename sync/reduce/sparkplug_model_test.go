package reduce

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// This file is a reference model of a Sparkplug 3.0 node. It knows nothing about the reducer. Times are whole seconds.

// The node's metrics. Each has a true timeline.
const (
	running = iota // 0 or 1
	weight         // of the sack that has just been weighed
	parts          // a counter
	modelMetrics
)

var metricNames = [modelMetrics]string{"running", "weight", "parts"}

// fact is a value that a metric has taken.
type fact struct {
	at, value int64
	metric    int
	dated     int64 // by the controller's clock, in Unix milliseconds
}

// How a node sends what it has buffered during an outage.
const (
	noHistory   = iota
	inOrder     // before any live value, so new changes become history too
	afterLive   // oldest first, between live values
	newestFirst // in blocks, between live values
	flushOrders
)

// fault is a way in which a node breaks the specification, or is badly served.
type fault int

const (
	noFault fault = iota
	slowController
	fastController
	frozenController
	resetController // to 2012, at times
	losesMessages
	queuesMessages // its history has the payload's old time, and no mark
	wrongBdSeq     // a birth has one more than its will
	faults
)

// quirks are the ways in which nodes differ.
type quirks struct {
	slow          int64 // its clock
	clockJumps    bool  // the clock is slower after each outage
	constantBdSeq bool
	lateWills     bool // after the next birth
	lostWills     bool
	flush         int
	overlap       int  // so many readings from before an outage come again
	unflagged     bool // its history lacks is_historical
	staleBirths   bool // a birth's values have the times of their last changes
	device        bool // the metrics are those of a device, which may die alone
	resets        bool
	renames       bool
	twice         bool // some messages of its history come twice

	fault         fault
	offset        int64 // how far the controller's clock is behind the node's
	polls         bool  // each live message restates the other values
	badQualities  bool  // the node dates them, as it does births that are not stale
	fan           bool  // a second device uses up seq
	fanUnselected bool  // the rule's pattern leaves it out
}

// wire is a message as it arrives at the edge.
type wire struct {
	at          int64
	topic, data string
}

// truth is what has happened to one tag.
type truth struct {
	last              string // as JSON
	sum, rise, ran    int64
	ranOnline, unseen int64 // the run time while the node was connected; the rise in outages without history
}

type modelNode struct {
	quirks
	rng  *rand.Rand
	now  int64
	sent []wire

	present  [modelMetrics]fact
	names    [modelMetrics]string
	online   bool
	bdSeq    int64
	seq      int64
	told     [modelMetrics]fact // what a poll restates
	recent   []fact             // what it has sent lately
	buffer   []fact
	lateWill string
	outages  int

	left          fact // the state of the machine when the node last disconnected
	stopsBuffered bool // the state has changed in an outage with history
	stopsUnseen   bool // a birth has had that state again, although it had changed meanwhile

	truths map[string]*truth
}

func randomQuirks(rng *rand.Rand) quirks {
	often, seldom := func() bool { return rng.IntN(2) == 0 }, func() bool { return rng.IntN(4) == 0 }
	q := quirks{
		slow: []int64{0, 0, 0, 30, 36_000}[rng.IntN(5)], flush: rng.IntN(flushOrders), overlap: []int{0, 0, 3, 25}[rng.IntN(4)],
		constantBdSeq: seldom(), lateWills: seldom(), lostWills: seldom(), unflagged: seldom(), staleBirths: seldom(),
		device: often(), resets: often(), renames: seldom(), twice: seldom(),
	}
	q.polls, q.badQualities, q.fan, q.fanUnselected = seldom(), seldom(), often(), often()
	if often() {
		q.fault = fault(rng.IntN(int(faults)))
	}
	switch q.fault {
	case slowController:
		q.offset = []int64{20, 600, 3600}[rng.IntN(3)]
	case fastController:
		q.offset = []int64{-90, -3600}[rng.IntN(2)]
	case frozenController: // its polls would be readings, and its history would have no order
		q.polls, q.flush = false, noHistory
	case losesMessages:
		q.fanUnselected = false
	case queuesMessages:
		q.unflagged = true
	case wrongBdSeq: // a missing will would look like the next one
		q.lateWills, q.lostWills = false, false
	}
	q.clockJumps = q.flush == noHistory && seldom() // a node that boots with another time has lost its buffer
	q.unflagged = q.unflagged && q.flush != inOrder // those changes would be live ones with a delay
	if q.renames {                                  // a renamed metric's history begins afresh
		q.overlap = 0
	}
	return q
}

// isHealthy reports whether the node follows the specification.
func (q quirks) isHealthy() bool { return q.fault == noFault && !q.constantBdSeq && !q.unflagged }

// isSteadilyOff reports whether its only fault is a controller's offset.
func (q quirks) isSteadilyOff() bool {
	return q.offset != 0 && q.fault != resetController && !q.constantBdSeq && !q.unflagged
}

// runModel returns a node that has lived through some outages, and has sent all its history.
func runModel(seed uint64) *modelNode {
	rng := rand.New(rand.NewPCG(seed, 0))
	n := &modelNode{quirks: randomQuirks(rng), rng: rng, now: 40_000, names: metricNames, truths: map[string]*truth{}}
	for i := range n.present {
		n.present[i] = n.newFact(i, []int64{1, 0, 100}[i])
	}
	n.connect()
	for n.live(5 + rng.IntN(40)); n.outages < int(seed%7); n.outages++ {
		n.disconnect()
		n.live(rng.IntN(60))
		n.connect()
		if n.live(1 + rng.IntN(40)); rng.IntN(3) > 0 { // otherwise the next outage may interrupt the history
			n.drain()
		}
	}
	n.drain()
	n.live(1)
	n.change(weight) // a node that is silent after a late will cannot be told from a dead one
	n.drain()
	if n.pass(1); rng.IntN(3) == 0 {
		n.online = false
		n.sent = append(n.sent, wire{n.now, "NDEATH.n", spSession(n.bdSeq)})
		for _, name := range n.names {
			n.truths[name].last = null
		}
	}
	return n
}

func (n *modelNode) newFact(metric int, value int64) fact {
	f := fact{n.now, value, metric, n.stamp(n.now - n.offset)}
	switch {
	case n.fault == frozenController:
		f.dated = epoch/1e6 + 123
	case n.offset != 0: // two clocks do not tick together
		f.dated -= 7
	}
	return f
}

func (n *modelNode) truthOf(metric int) *truth {
	if n.truths[n.names[metric]] == nil {
		n.truths[n.names[metric]] = &truth{}
	}
	return n.truths[n.names[metric]]
}

func (n *modelNode) pass(seconds int64) {
	t, ran := n.truthOf(running), seconds*n.present[running].value
	if t.ran += ran; n.online {
		t.ranOnline += ran
	}
	n.now += seconds
}

// live lets the machine work for some steps.
func (n *modelNode) live(steps int) {
	for range steps {
		n.pass(1 + n.rng.Int64N(9))
		n.disturb()
		n.change(n.rng.IntN(modelMetrics))
		if n.online && n.rng.IntN(2) == 0 {
			n.flushBlock()
		}
	}
}

// disturb lets something happen that changes no true value.
func (n *modelNode) disturb() {
	switch event := n.rng.IntN(20); {
	case event == 0 && n.fault == resetController:
		n.offset = n.now - n.slow + 14*365*86_400
	case !n.online:
	case event == 1 && n.badQualities && len(n.buffer) == 0:
		n.pass(1)
		n.send(n.topic("DATA"), spData(weight, 0, pbNumber(3, n.stamp(n.now)), spQuality(0)))
		n.pass(1)
		n.change(weight)
	case event > 15 && n.fan:
		n.send("DDATA.n.fan", spData(9, n.now%100))
	}
}

func (n *modelNode) drain() {
	for len(n.buffer) > 0 {
		n.pass(1)
		n.flushBlock()
	}
}

func (n *modelNode) change(metric int) {
	if n.present[metric].at == n.now {
		n.pass(1)
	}
	was, t := n.present[metric].value, n.truthOf(metric)
	f, rise := n.newFact(metric, 1-was), 1+n.rng.Int64N(5)
	switch {
	case metric == weight:
		f.value = 24 + n.rng.Int64N(3)
	case metric == parts && n.resets && was > 30 && n.rng.IntN(12) == 0:
		f.value, rise = 0, 0
	case metric == parts:
		f.value = was + rise
	}
	n.present[metric], t.last = f, fmt.Sprint(f.value)
	n.told[metric] = f
	if metric == parts {
		t.rise += rise
	}
	switch {
	case !n.online && n.flush == noHistory: // it is no reading
		t.unseen += rise
		return
	case !n.online, n.flush == inOrder && len(n.buffer) > 0:
		n.buffer, n.stopsBuffered = append(n.buffer, f), n.stopsBuffered || !n.online && metric == running
	case n.polls && len(n.buffer) == 0:
		n.send(n.topic("DATA"), encodeFacts(n.told[:], "")...)
		n.recent = append(n.recent, f)
	default:
		n.publish([]fact{f}, "")
	}
	t.sum += f.value
}

func (n *modelNode) flushBlock() {
	size := min(len(n.buffer), 1+n.rng.IntN(6))
	if size == 0 {
		return
	}
	block, rest := n.buffer[:size], n.buffer[size:]
	if n.flush == newestFirst {
		rest, block = n.buffer[:len(n.buffer)-size], n.buffer[len(n.buffer)-size:]
	}
	flag := spHistorical
	if n.unflagged {
		flag = ""
	}
	if n.publish(block, flag); n.twice && n.rng.IntN(4) == 0 {
		n.sent = append(n.sent, n.sent[len(n.sent)-1])
	}
	n.buffer = slices.Clone(rest)
}

func (n *modelNode) stamp(at int64) int64 { return epoch/1e6 + (at-n.slow)*1000 }

func (n *modelNode) send(topic string, metrics ...string) {
	n.sendDated(n.now, topic, metrics...)
}

func (n *modelNode) sendDated(at int64, topic string, metrics ...string) {
	n.seq++
	if topic == "NBIRTH.n" {
		n.seq = n.now // it may begin anywhere
	}
	if !n.fanUnselected || !strings.HasSuffix(topic, ".fan") {
		n.sent = append(n.sent, wire{n.now, topic, pbNumber(1, n.stamp(at)) + strings.Join(metrics, "") + spSeq(n.seq%256)})
	}
}

func (n *modelNode) topic(kind string) string {
	if n.device {
		return "D" + kind + ".n.d"
	}
	return "N" + kind + ".n"
}

func encodeFacts(facts []fact, flag string) (metrics []string) {
	for _, f := range facts {
		metrics = append(metrics, spData(int64(f.metric), f.value, pbNumber(3, f.dated), flag))
	}
	return metrics
}

func (n *modelNode) publish(facts []fact, flag string) {
	switch metrics := encodeFacts(facts, flag); {
	case n.fault == losesMessages && n.rng.IntN(40) == 0:
		n.seq++
		n.send("NDATA.n") // a loss just before a death would leave no hole
	case n.fault == queuesMessages:
		n.sendDated(facts[len(facts)-1].at, n.topic("DATA"), metrics...)
	default:
		n.send(n.topic("DATA"), metrics...)
	}
	n.recent = append(n.recent, facts...)
}

func (n *modelNode) disconnect() {
	n.pass(1)
	n.online, n.left = false, n.present[running]
	if n.flush != noHistory { // a rolling buffer
		n.buffer = append(n.buffer, n.recent[max(0, len(n.recent)-n.overlap):]...)
		slices.SortFunc(n.buffer, func(a, b fact) int { return cmp.Or(cmp.Compare(a.at, b.at), a.metric-b.metric) })
		n.buffer = slices.Compact(n.buffer)
	}
	switch will := spSession(n.bdSeq); {
	case n.device && n.rng.IntN(3) == 0:
		n.send("DDEATH.n.d")
		n.bdSeq = -1 - n.bdSeq // the node stays connected
	case n.lostWills && n.rng.IntN(2) == 0:
	case n.lateWills && n.rng.IntN(2) == 0:
		n.lateWill = will
	default:
		n.sent = append(n.sent, wire{n.now, "NDEATH.n", will})
	}
}

func (n *modelNode) connect() {
	if len(n.sent) > 0 {
		n.pass(1)
	}
	if n.clockJumps {
		jump := n.rng.Int64N(500)
		n.slow += jump
		for i := range n.present {
			n.present[i].dated -= jump * 1000
		}
	}
	if n.renames && len(n.sent) > 0 && !slices.ContainsFunc(n.buffer, func(f fact) bool { return f.metric == weight }) {
		n.truthOf(weight).last = null
		n.names[weight] = []string{"weight", "mass"}[n.rng.IntN(2)]
	}
	if f := n.present[running]; len(n.sent) > 0 && f.value == n.left.value && f != n.left {
		n.stopsUnseen = true
	}
	var metrics []string
	for i, f := range n.present {
		if !n.staleBirths {
			f.at, f.dated = n.now, n.stamp(n.now)
		}
		n.told[i] = f
		t := n.truthOf(i)
		// A birth's value is a reading, unless the history has the same one.
		if t.last = fmt.Sprint(f.value); !slices.Contains(n.buffer, f) || slices.Contains(n.recent, f) {
			t.sum += f.value
		}
		if n.staleBirths { // the rule counts it from now on
			n.recent = append(n.recent, f)
		}
		metrics = append(metrics, spBorn(n.names[i], int64(i), f.value, pbNumber(3, f.dated)))
	}
	if n.online = true; n.bdSeq < 0 {
		n.bdSeq = -1 - n.bdSeq
		n.send("DBIRTH.n.d", metrics...)
		return
	}
	if !n.constantBdSeq {
		n.bdSeq++
	}
	session := spSession(n.bdSeq)
	if n.fault == wrongBdSeq {
		session = spSession(n.bdSeq + 1)
	}
	if n.device {
		n.send("NBIRTH.n", session)
		n.send("DBIRTH.n.d", metrics...)
	} else {
		n.send("NBIRTH.n", append(metrics, session)...)
	}
	if n.fan {
		n.send("DBIRTH.n.fan", spBorn("rpm", 9, 0))
	}
	if n.lateWill != "" {
		n.sent, n.lateWill = append(n.sent, wire{n.now, "NDEATH.n", n.lateWill}), ""
	}
}

func (w wire) arrival() time.Duration { return time.Duration(w.at) * time.Second }
