package scenario_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simfs"
	"petiole/test/scenario"
)

// runLingering runs a script in works whose gateway has `link { linger }`.
func runLingering(t *testing.T, seed uint64, linger string, script func(*works)) {
	scenario.Run(t, seed, func(s *scenario.Site) {
		a := &audited{archive: newArchive(s), hubs: s.Hubs("", "hub")}
		script(&works{a, a.hubs[0], s.Edge(fmt.Sprintf("%s\nlink { linger: %q }", servesMQTT, linger), "gw")})
	})
}

// atHub returns the number of messages in MACH.
func (w *works) atHub() uint64 {
	info, err := w.js(w.hub).StreamInfo("MACH")
	w.s.Must("describe the hub's stream", err)
	return info.State.Msgs
}

func bySubjectWith(edit func(*plan.Export)) func(*works) {
	return func(w *works) {
		x := machinesBySubject
		edit(&x)
		w.invite(x)
	}
}

func byNameWith(c nats.StreamConfig) func(*works) {
	return func(w *works) {
		w.create(c)
		w.invite(machinesByName)
	}
}

var (
	plainExport  = bySubjectWith(func(*plan.Export) {})
	urgentExport = bySubjectWith(func(x *plan.Export) { x.Priority = plan.High })
)

// Ten readings a second share a sync, unless a client or an export waits for each.
func TestSyncsOfATrickle(t *testing.T) {
	const seconds, readings = 20, 200
	for name, c := range map[string]struct {
		linger  string
		setUp   func(*works)
		message mqtttest.Message
		pause   time.Duration // between the starts of the two rounds, of which the second is counted
		shared  bool
	}{
		"QoS 0":          {linger: "1s", setUp: plainExport, shared: true},
		"a long linger":  {linger: "10s", setUp: plainExport, shared: true},
		"retained":       {linger: "1s", setUp: plainExport, message: mqtttest.Message{Retain: true}, shared: true},
		"keep":           {linger: "1s", setUp: bySubjectWith(func(x *plan.Export) { x.Keep = "10s" }), shared: true},
		"max_age":        {linger: "1s", setUp: byNameWith(nats.StreamConfig{MaxAge: time.Hour}), pause: time.Hour, shared: true},
		"a rule":         {linger: "1s", setUp: bySubjectWith(func(x *plan.Export) { x.Reduce = "changes" }), shared: true},
		"without linger": {linger: "0s", setUp: plainExport},
		"QoS 1":          {linger: "1s", setUp: plainExport, message: mqtttest.Message{QoS: 1}},
		"high priority":  {linger: "1s", setUp: urgentExport},
		"a rule of high priority": {linger: "1s", setUp: bySubjectWith(func(x *plan.Export) {
			x.Priority, x.Reduce = plan.High, "changes"
		})},
		"a consumer": {linger: "1s", setUp: func(w *works) {
			byNameWith(nats.StreamConfig{})(w)
			_, err := w.js(w.gw).AddConsumer("SP", &nats.ConsumerConfig{Durable: "screen"})
			w.s.Must("add a consumer", err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runLingering(t, 1, c.linger, func(w *works) {
				c.setUp(w)
				var syncs atomic.Int64
				w.gw.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
					if op == simfs.OpSync {
						syncs.Add(1)
					}
					return nil
				})
				machine, m := mqttClientOf(w.s, w.gw, mqtttest.Connect{ClientID: "press"}), c.message
				defer machine.Disconnect()
				for i := range 2 * readings {
					if i == readings {
						time.Sleep(c.pause - seconds*time.Second)
						syncs.Store(0)
					}
					m.Topic, m.Payload = "mach/press", strconv.Itoa(i)
					machine.Publish(m)
					time.Sleep(seconds * time.Second / readings)
				}
				switch n := syncs.Load(); {
				case c.shared && (n < seconds-1 || n > seconds+3):
					w.s.T.Errorf("%d syncs in %d seconds, want about one a second", n, seconds)
				case !c.shared && n < readings:
					w.s.T.Errorf("%d syncs for %d readings, want one for each", n, readings)
				}
				time.Sleep(12 * time.Second)
				if n := w.atHub(); n != 2*readings {
					w.s.T.Errorf("the hub has %d readings, want %d", n, 2*readings)
				}
			})
		})
	}
}

func TestWhatDoesNotWaitForLinger(t *testing.T) {
	for name, c := range map[string]struct {
		setUp, then func(*works)
		sent, size  int
		want        uint64
	}{
		"an ordinary message waits": {setUp: plainExport, sent: 1, then: func(w *works) {
			time.Sleep(5 * time.Second)
			st, err := w.gw.Status()
			w.s.Must("status", err)
			if x := st.Hub.Exports[0]; x.LagMsgs != 1 || !x.InStep() {
				w.s.T.Errorf("the export is not in step: %+v", x)
			}
		}},
		"high priority":      {setUp: urgentExport, sent: 1, want: 1},
		"a small stream":     {setUp: byNameWith(nats.StreamConfig{MaxMsgs: 2}), sent: 5, want: 5},
		"a short age":        {setUp: byNameWith(nats.StreamConfig{MaxAge: 10 * time.Second}), sent: 5, want: 5},
		"the latest value":   {setUp: byNameWith(nats.StreamConfig{MaxMsgsPerSubject: 1}), sent: 5, want: 5},
		"a stream in memory": {setUp: byNameWith(nats.StreamConfig{Storage: nats.MemoryStorage}), sent: 1, want: 1},
		"many messages":      {setUp: plainExport, sent: 256, want: 256},
		"many bytes":         {setUp: plainExport, sent: 32, size: 16 << 10, want: 32},
		"a stop":             {setUp: plainExport, sent: 1, want: 1, then: func(w *works) { w.gw.Stop() }},
		"a mark": {setUp: plainExport, sent: 1, want: 1, then: func(w *works) {
			request := completeness.Request{Stream: "MACH", Until: completeness.Stamp(time.Now()), Fresh: true}
			w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, request, &completeness.Report{}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runLingering(t, 1, "1m", func(w *works) {
				c.setUp(w)
				machine, began := w.s.Connect(w.gw), time.Now()
				for range c.sent {
					w.s.Must("publish", machine.Publish("mach.press", make([]byte, c.size)))
					w.s.Must("flush", machine.Flush())
					time.Sleep(10 * time.Millisecond)
				}
				if c.then != nil {
					c.then(w)
				}
				time.Sleep(5 * time.Second)
				if n := w.atHub(); n != c.want || time.Since(began) > 30*time.Second {
					w.s.T.Errorf("the hub has %d messages after %v, want %d", n, time.Since(began), c.want)
				}
			})
		})
	}
}

// A power cut takes no message that was acknowledged, or is a second old. The others arrive at most once.
func TestPowerCutsWithLinger(t *testing.T) {
	for seed := range uint64(effort.Pick(3, 30)) {
		runLingering(t, seed, "2s", func(w *works) {
			plainExport(w)
			random := rand.New(rand.NewPCG(seed, 0))
			var safe []time.Time // by message: from when it must survive
			owed := map[int]bool{}
			for range 8 {
				machine, first := w.s.Connect(w.gw, nats.NoReconnect()), len(safe)
				js, err := machine.JetStream()
				w.s.Must("connect", err)
				for range 1 + random.IntN(60) {
					time.Sleep(time.Duration(random.IntN(200)) * time.Millisecond)
					if data := []byte(strconv.Itoa(len(safe))); random.IntN(15) == 0 {
						_, err := js.Publish("mach.cycle", data)
						w.s.Must("publish", err)
						safe = append(safe, time.Now())
					} else {
						w.s.Must("publish", machine.Publish("mach.temp", data))
						w.s.Must("flush", machine.Flush())
						safe = append(safe, time.Now().Add(time.Second))
					}
				}
				for i := first; i < len(safe); i++ {
					if !safe[i].After(time.Now()) {
						owed[i] = true
					}
				}
				w.gw.PowerCut()
				w.gw.Start()
			}
			w.wantOpen("")
			office, previous := w.js(w.hub), -1
			for seq := range w.atHub() {
				m, err := office.GetMsg("MACH", seq+1)
				w.s.Must("read", err)
				i, _ := strconv.Atoi(string(m.Data))
				if i <= previous {
					w.s.T.Errorf("seed %d: message %d follows %d", seed, i, previous)
				}
				delete(owed, i)
				previous = i
			}
			if len(owed) > 0 {
				w.s.T.Errorf("seed %d: the hub lacks %v", seed, owed)
			}
		})
	}
}
