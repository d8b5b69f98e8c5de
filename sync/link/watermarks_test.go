package link

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream"
	"petiole/internal/testkit/enginetest"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

// watermarkRig is an edge with real streams, whose hub asks for watermarks.
type watermarkRig struct {
	*rig
	*Edge
	t    *testing.T
	js   nats.JetStreamContext
	skew atomic.Int64 // of the edge's clock
}

var salesExport = transfer.Export{Subjects: []string{"shop.sales"}, To: "PLANT"}

// closedAtNight is a schedule that pauses an export for the first hour of a simulation.
func closedAtNight() plan.Schedule {
	return plan.Schedule(time.Now().Add(time.Hour).Format("15:04-") + time.Now().Add(3*time.Hour).Format("15:04"))
}

func (r *rig) marking(t *testing.T, exports ...transfer.Export) *watermarkRig {
	m := &watermarkRig{rig: r, t: t}
	b, engine := enginetest.Start(t, jetstream.Options{Dir: t.TempDir(), SyncInterval: 20 * time.Second, Now: func() time.Time { return time.Now().Add(time.Duration(m.skew.Load())) }})
	nc, err := nats.Connect("", nats.InProcessServer(b))
	m.must(nil, err)
	t.Cleanup(nc.Close)
	m.js, _ = nc.JetStream()
	var choices []export.SubjectExport
	for _, x := range exports {
		if c, ok := x.BySubject(); ok {
			choices = append(choices, c)
		}
	}
	named := func(_, stream, to string) bool {
		return slices.ContainsFunc(exports, func(x transfer.Export) bool { return x.Stream == stream && x.To == to })
	}
	export.Settle(engine, choices, named, slog.New(slog.DiscardHandler))
	r.prepareHub(t, func(o *HubOptions) { o.Config.Timing = Timing{} })
	m.Edge = r.edge(t, r.url(), func(o *EdgeOptions) {
		o.Config.Exports, o.Config.Timing, o.Sources = exports, Timing{}, export.SubjectSources(engine, choices, named)
	})
	time.Sleep(30 * time.Second)
	return m
}

func (m *watermarkRig) must(_ any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// publish uses a context, because the client's pool of timers would span simulations.
func (m *watermarkRig) publish(subject, data string) {
	m.must(m.js.Publish(subject, []byte(data), nats.Context(m.t.Context())))
}

func (m *watermarkRig) sell() { m.publish("shop.sales", "1") }

func (m *watermarkRig) seen() fleet.Edge { return m.hub.FleetAndEnded(time.Now())[0] }

// ask asks for a watermark, and gives the edge some time.
func (m *watermarkRig) ask(wait time.Duration) time.Time {
	e, now := m.seen(), time.Now().Truncate(time.Microsecond)
	m.hub.NotifyWatermarks(fleet.WatermarkNotice{Time: now, Links: []fleet.Link{{Account: e.Account, Edge: e.ID}}})
	time.Sleep(wait)
	return now
}

func (m *watermarkRig) expect(asked, through, mistimed time.Time) {
	m.t.Helper()
	e := m.seen()
	if !e.Watermarking.Whole || len(e.Exports) != len(m.conf.Exports) {
		m.t.Fatalf("%+v with %d exports", e.Watermarking, len(e.Exports))
	}
	for _, x := range e.Exports {
		if !x.Watermark.Asked.Equal(asked) || !x.Watermark.Through.Equal(through) || !x.Watermark.Mistimed.Equal(mistimed) {
			m.t.Fatalf("%s has the mark %v, want {%v %v %v}; %s", x.To, x.Watermark, asked, through, mistimed, x.Error)
		}
	}
}

var never time.Time

func TestMarkFollowsMessagesThatAreNotDurableYet(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		m := r.marking(t, salesExport, transfer.Export{Stream: "MISSING", To: "PLANT"})
		m.expect(never, never, never)
		first := m.ask(2 * time.Second)
		m.expect(never, never, never) // one export lacks its stream
		m.must(m.js.AddStream(&nats.StreamConfig{Name: "MISSING"}))
		time.Sleep(30 * time.Second)
		m.expect(first, first, never)
		m.sell()
		second := m.ask(0)
		for range 30 {
			if time.Sleep(time.Second); m.seen().Exports[0].Watermark.Asked.Equal(second) && r.targets.Count("PLANT") == 0 {
				t.Fatal("the mark has overtaken a message")
			}
		}
		m.expect(second, second, never)
	})
}

func TestMarksOfAPausedAndFilteredExport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		x := salesExport
		x.Schedule, x.OnFull = closedAtNight(), plan.DropOldest
		m := r.marking(t, x)
		m.must(m.js.AddStream(&nats.StreamConfig{Name: "SHOP", Subjects: []string{"shop.>"}, MaxMsgs: 3}))
		m.publish("shop.other", "")
		idle := m.ask(time.Minute)
		m.expect(idle, idle, never)
		for range 4 {
			m.sell()
		}
		m.publish("shop.other", "")
		var newest time.Time
		for range 3 {
			newest = m.ask(time.Minute)
		}
		m.expect(idle, idle, never)
		time.Sleep(time.Hour)
		m.expect(newest, newest, never)
		if lost, stored := m.seen().Exports[0].Lost, r.targets.Count("PLANT"); lost != 2 || stored != 2 {
			t.Errorf("%d lost and %d stored", lost, stored)
		}
	})
}

func TestNewOfferVoidsAMark(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		m := r.marking(t, salesExport)
		asked := m.ask(2100 * time.Millisecond)
		m.must(m.js.AddStream(&nats.StreamConfig{Name: "SHOP", Subjects: []string{"shop.>"}}))
		time.Sleep(500 * time.Millisecond)
		if watermark := m.seen().Exports[0].Watermark; watermark != (fleet.Watermark{}) {
			t.Errorf("got %v", watermark)
		}
		time.Sleep(time.Minute)
		m.expect(asked, asked, never)
	})
}

func TestNoMarkDuringARepair(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		m := &watermarkRig{rig: r, t: t, Edge: r.edge(t, r.url(), nil)}
		time.Sleep(time.Second)
		r.sources.Repair("READINGS")
		r.sources.Set("READINGS", nil)
		asked := m.ask(5 * time.Second)
		m.expect(never, never, never)
		r.sources.Set("READINGS", r.stream)
		time.Sleep(5 * time.Second)
		m.expect(asked, asked, never)
	})
}

func TestMarkOfARuleRisesAsWindowsClose(t *testing.T) {
	for rule, late := range map[string]bool{"every=10m fields=v": false, "every=10m read=json fields=v hold=1h": false, "every=10m fields=v time=t": true} {
		simulate(t, func(t *testing.T, r *rig) {
			x, open := salesExport, time.Now()
			x.Reduce = rule
			results, readings := x.Split()
			m := r.marking(t, results, readings)
			if late {
				open = time.Now()
			}
			m.publish("shop.sales", `{"v":1,"t":"1995-01-01T00:00:00Z"}`)
			time.Sleep(time.Second)
			asked := m.ask(time.Minute)
			m.expect(asked, open, never)
			time.Sleep(12 * time.Minute)
			m.expect(asked, asked, never)
			if n := r.targets.Count("PLANT"); n != 1 {
				t.Errorf("%s: %d summaries", rule, n)
			}
		})
	}
}

func TestMarksUnderAWrongClock(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		m := r.marking(t, salesExport)
		m.skew.Store(int64(-time.Hour))
		asked := m.ask(30 * time.Second)
		m.expect(never, never, never)
		time.Sleep(time.Minute)
		if watermark := m.seen().Exports[0].Watermark; asked.Sub(watermark.Through).Round(time.Minute) != 59*time.Minute || !watermark.Mistimed.IsZero() {
			t.Errorf("a slow clock gives %v", watermark)
		}
		for _, skew := range []time.Duration{-time.Hour, time.Hour} {
			m.skew.Store(int64(skew))
			m.sell()
			time.Sleep(time.Minute)
			m.skew.Store(0)
			wrong := m.ask(time.Minute)
			m.expect(wrong, wrong, wrong)
			m.sell() // its timestamp may be stuck, but it is exported with the clock's time
			asked = m.ask(time.Minute)
			m.expect(asked, asked, wrong)
		}
	})
}

func TestLastReportIsAMark(t *testing.T) {
	for _, how := range []string{"clean", "backlog", "restart", "still acknowledging"} {
		simulate(t, func(t *testing.T, r *rig) {
			x := salesExport
			if how == "backlog" {
				x.Schedule = closedAtNight()
			}
			m := r.marking(t, x)
			m.sell()
			time.Sleep(time.Minute)
			final := how == "clean" || how == "backlog"
			if final {
				m.AcksEnded()
			} else if how == "restart" {
				m.Restarting()
			}
			m.must(nil, m.Close())
			time.Sleep(time.Second)
			at := m.seen().Watermarking.Final
			if at.IsZero() == final {
				t.Errorf("%s: final at %v", how, at)
			}
			if how == "backlog" {
				at = never
			}
			m.expect(at, at, never)
		})
	}
}

// unheardNodes is a cluster whose other nodes have not passed on their refusals.
type unheardNodes struct {
	export.Sources
	heard atomic.Bool
}

var _ export.Replicas = (*unheardNodes)(nil)

func (*unheardNodes) Storing(string, []string) []string { return []string{"PLANT"} }

func (*unheardNodes) Check(_, _ string) error   { return nil }
func (*unheardNodes) CatchUp(_, _ string) error { return nil }

func (*unheardNodes) CollectUnstored() (map[string][]unstored.Entry, error) { return nil, nil }

func (n *unheardNodes) CollectRefusals(_, _ string) error {
	if !n.heard.Load() {
		return context.DeadlineExceeded
	}
	return nil
}

func TestMarkWaitsForTheRefusalsOfOtherNodes(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		nodes := &unheardNodes{Sources: r.sources}
		m := &watermarkRig{rig: r, t: t, Edge: r.edge(t, r.url(), func(o *EdgeOptions) { o.Sources = nodes })}
		time.Sleep(time.Second)
		asked := m.ask(5 * time.Second)
		m.expect(never, never, never)
		nodes.heard.Store(true)
		time.Sleep(5 * time.Second)
		m.expect(asked, asked, never)
	})
}
