package deliver

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/simdisk"
	"petiole/test/scenario"
)

var seeds = flag.Int("seeds", effort.Pick(1, 10), "random histories for each size of the hub")

// ledger checks the law for one direction: acknowledged = received by the persistent session + expired + reported as
// lost, once nothing waits. The order is the publisher's. Only a restore excuses repeats.
type ledger struct {
	*flow
	reader   *session
	settled  int    // the law holds up to this message
	excused  uint64 // the expired and lost messages among those
	restored bool
}

// reported returns the messages that the programs count as expired or lost.
func (l *ledger) reported() uint64 {
	st := l.status()
	report, err := l.w.hub.Edges()
	l.w.Must("list the edges", err)
	for i := range report.Edges {
		if im := report.Edges[i].Import(l.stream); im != nil {
			st.Lost += im.Lost
		}
	}
	return st.Expired + st.Lost
}

func (l *ledger) settle() {
	l.reader.resume()
	got := l.reader.until(l.send(1)[0])
	if l.restored {
		got = slices.DeleteFunc(got, func(n int) bool { return n <= l.settled })
	}
	for i, n := range got {
		if n <= l.settled || i > 0 && n <= got[i-1] {
			l.w.T.Fatalf("BROKEN: %s has brought a repeat or a wrong order after %d: %v", l.stream, l.settled, got)
		}
	}
	missing := uint64(l.sent - l.settled - len(got))
	l.w.Await("BROKEN: the count of "+l.stream, func() error {
		if st, n := l.status(), l.reported()-l.excused; !st.Active || st.Waiting > 0 || n != missing {
			return fmt.Errorf("%d are missing after %d and %d reported: %v; %+v", missing, l.settled, n, got, st)
		}
		return nil
	})
	l.settled, l.excused, l.restored = l.sent, l.excused+missing, false
}

// history applies faults to both directions.
type history struct {
	*world
	ledgers []*ledger // up and down
}

func newHistory(w *world) *history {
	w.join(recipe())
	h := &history{w, []*ledger{{flow: w.up, reader: w.up.subscribe("office")}, {flow: w.down, reader: w.down.subscribe("valve")}}}
	time.Sleep(20 * time.Second) // the streams of MQTT get their replicas
	return h
}

func (h *history) settle() {
	for _, l := range h.ledgers {
		l.settle()
	}
}

func (h *history) traffic(headers ...string) {
	for _, l := range h.ledgers {
		l.send(1+h.Rand.IntN(40), headers...)
	}
}

// duringReplay calls fault at the moment at which a backlog begins to reach the subscribers of m.
func (h *history) duringReplay(m *scenario.Machine, fault func()) {
	subject := "plant.data.>"
	if m == h.edge {
		subject = "cmd.>"
	}
	tap := h.listen(m, subject)
	h.Cut(h.edge, h.hubs...)
	h.traffic()
	h.Net.Heal()
	_, err := tap.NextMsg(scenario.Patience)
	h.Must("the replay", err)
	fault()
}

func (h *history) crash(victims ...*scenario.Machine) {
	for _, m := range victims {
		[]func(){m.Kill, m.PowerCut}[h.Rand.IntN(2)]()
	}
	time.Sleep(time.Duration(h.Rand.IntN(8)) * time.Second)
	for _, m := range victims {
		m.Start()
	}
}

func (h *history) cut() {
	h.Cut(h.edge, h.hubs...)
	h.traffic()
	h.traffic("Nmqtt-Expiry", "5")
	h.traffic("Nmqtt-Expiry", "3600")
	time.Sleep(20 * time.Second)
	h.Net.Heal()
}

func (h *history) crashEdge() { h.duringReplay(h.edge, func() { h.crash(h.edge) }) }

func (h *history) crashHub() {
	m := h.leader("DATA")
	h.duringReplay(m, func() { h.crash(m) })
}

func (h *history) crashAll() {
	h.duringReplay(h.hub, func() { h.crash(append(slices.Clip(h.hubs), h.edge)...) })
}

// crashQueue ends the leader of the sessions while another node's deliverer awaits its receipts.
func (h *history) crashQueue() {
	h.Await("two leaders", func() error {
		if h.leader("DATA") != h.leader(api.MQTTQueue) {
			return nil
		}
		h.stepDown("DATA")
		return api.ErrClusterNotAvail
	})
	m := h.leader(api.MQTTQueue)
	h.duringReplay(h.leader("DATA"), func() { h.crash(m) })
}

func (h *history) changeLeaders() {
	for _, stream := range []string{"DATA", api.MQTTQueue, "CMD"} {
		h.duringReplay(h.hub, func() { h.stepDown(stream) })
	}
}

func (h *history) fillDisks() {
	for _, l := range h.ledgers {
		m := l.to[h.Rand.IntN(len(l.to))]
		l.send(10)
		m.Disk.Fill()
		l.send(30)
		time.Sleep(10 * time.Second)
		m.Disk.MakeRoom()
	}
}

// restore takes m back to a state before some delivered messages. A hub then uses their sequences again.
func (h *history) restore(m *scenario.Machine) {
	h.settle()
	time.Sleep(5 * time.Second)
	backup, err := m.Backup()
	h.Must("back up", err)
	h.traffic()
	h.settle()
	time.Sleep(5 * time.Second)
	m.Kill()
	m.Restore(backup)
	m.Start()
	h.shows(m, health.DeliveryRepeats, "restored")
	for _, l := range h.ledgers {
		l.restored = true
	}
	h.traffic()
}

func (h *history) replace() {
	h.settle()
	time.Sleep(2 * time.Minute) // the edge reports that nothing is pending
	valve := h.ledgers[1]
	valve.reader.leave()
	valve.excused -= valve.status().Expired // that count ends with the hardware
	h.edge.PowerCut()
	valve.send(7)
	time.Sleep(time.Minute)
	token, err := h.hub.Replace("plant")
	h.Must("replace", err)
	h.edge.ReplaceDisk(simdisk.Image{})
	h.edge.Start()
	valve.reader.resume()
	h.Must("join", h.edge.Join(token))
	h.shows(h.hub, health.ImportLost, "replaced")
	time.Sleep(5 * time.Second)
}

// play applies the faults in a random order, and checks the law after each.
func (h *history) play(faults ...func()) {
	for _, i := range h.Rand.Perm(len(faults)) {
		h.T.Logf("fault %d of %d", i, len(faults))
		for _, l := range h.ledgers {
			if h.Rand.IntN(2) == 0 {
				l.reader.leave()
			}
		}
		faults[i]()
		h.settle()
	}
}

func TestLaw(t *testing.T) {
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint("single-", seed), func(t *testing.T) {
			run(t, seed, 1, func(w *world) {
				h := newHistory(w)
				h.play(h.cut, h.crashEdge, h.crashHub, h.crashAll)
				h.well()
				h.play(h.cut, h.crashHub, h.fillDisks, h.replace, func() { h.restore(h.hub) }, func() { h.restore(h.edge) })
			})
		})
		t.Run(fmt.Sprint("cluster-", seed), func(t *testing.T) {
			run(t, seed, 3, func(w *world) {
				h := newHistory(w)
				h.play(h.cut, h.crashHub, h.crashQueue, h.crashAll, h.changeLeaders)
				h.well()
				h.play(h.fillDisks, h.replace, func() { h.restore(h.edge) })
			})
		})
	}
}
