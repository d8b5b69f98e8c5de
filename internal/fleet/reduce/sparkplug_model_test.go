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
}

// How a node sends what it has buffered during an outage.
const (
	noHistory   = iota
	inOrder     // before any live value, so new changes become history too
	afterLive   // oldest first, between live values
	newestFirst // in blocks, between live values
	flushOrders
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
	recent   []fact // what it has sent lately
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
	q.clockJumps = q.flush == noHistory && seldom() // a node that boots with another time has lost its buffer
	q.unflagged = q.unflagged && q.flush != inOrder // those changes would be live ones with a delay
	if q.renames {                                  // a renamed metric's history begins afresh
		q.overlap = 0
	}
	return q
}

// runModel returns a node that has lived through some outages, and has sent all its history.
func runModel(seed uint64) *modelNode {
	rng := rand.New(rand.NewPCG(seed, 0))
	n := &modelNode{quirks: randomQuirks(rng), rng: rng, now: 40_000, names: metricNames, truths: map[string]*truth{}}
	for i := range n.present {
		n.present[i] = fact{n.now, []int64{1, 0, 100}[i], i}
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
		n.change(n.rng.IntN(modelMetrics))
		if n.online && n.rng.IntN(2) == 0 {
			n.flushBlock()
		}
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
	f, rise := fact{n.now, 1 - was, metric}, 1+n.rng.Int64N(5)
	switch {
	case metric == weight:
		f.value = 24 + n.rng.Int64N(3)
	case metric == parts && n.resets && was > 30 && n.rng.IntN(12) == 0:
		f.value, rise = 0, 0
	case metric == parts:
		f.value = was + rise
	}
	n.present[metric], t.last = f, fmt.Sprint(f.value)
	if metric == parts {
		t.rise += rise
	}
	switch {
	case !n.online && n.flush == noHistory: // it is no reading
		t.unseen += rise
		return
	case !n.online, n.flush == inOrder && len(n.buffer) > 0:
		n.buffer, n.stopsBuffered = append(n.buffer, f), n.stopsBuffered || !n.online && metric == running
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
	n.sent = append(n.sent, wire{n.now, topic, pbNumber(1, n.stamp(n.now)) + strings.Join(metrics, "")})
}

func (n *modelNode) topic(kind string) string {
	if n.device {
		return "D" + kind + ".n.d"
	}
	return "N" + kind + ".n"
}

func (n *modelNode) publish(facts []fact, flag string) {
	var metrics []string
	for _, f := range facts {
		metrics = append(metrics, spData(int64(f.metric), f.value, pbNumber(3, n.stamp(f.at)), flag))
	}
	n.send(n.topic("DATA"), metrics...)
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
		n.slow += n.rng.Int64N(500)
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
			f.at = n.now
		}
		t := n.truthOf(i)
		// A birth's value is a reading, unless the history has the same one.
		if t.last = fmt.Sprint(f.value); !slices.Contains(n.buffer, f) || slices.Contains(n.recent, f) {
			t.sum += f.value
		}
		if n.staleBirths { // the rule counts it from now on
			n.recent = append(n.recent, f)
		}
		metrics = append(metrics, spBorn(n.names[i], int64(i), f.value, pbNumber(3, n.stamp(f.at))))
	}
	if n.online = true; n.bdSeq < 0 {
		n.bdSeq = -1 - n.bdSeq
		n.send("DBIRTH.n.d", metrics...)
		return
	}
	if !n.constantBdSeq {
		n.bdSeq++
	}
	if n.device {
		n.send("NBIRTH.n", spSession(n.bdSeq))
		n.send("DBIRTH.n.d", metrics...)
	} else {
		n.send("NBIRTH.n", append(metrics, spSession(n.bdSeq))...)
	}
	if n.lateWill != "" {
		n.sent, n.lateWill = append(n.sent, wire{n.now, "NDEATH.n", n.lateWill}), ""
	}
}

func (w wire) arrival() time.Duration { return time.Duration(w.at) * time.Second }
