package scenario_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// works is a hub, and a gateway whose machines publish over MQTT. The topic mach/denied is forbidden.
type works struct {
	*audited
	hub, gw *scenario.Machine
}

const machineLogins = servesMQTT + `
no_auth_user: m
authorization { users: [{ user: m, password: long-enough-secret, permissions: { publish: { deny: ["*.denied"] } } }] }`

var (
	machinesBySubject = plan.Export{Subjects: []string{"mach.>"}, To: "MACH"}
	machinesByName    = plan.Export{Stream: "SP", To: "MACH"}
	tillsBySubject    = plan.Export{Subjects: []string{"pos.>"}, To: "SALES"}
)

func runWorks(t *testing.T, script func(*works)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := &audited{archive: newArchive(s), hubs: s.Hubs("", "hub")}
		script(&works{a, a.hubs[0], s.Edge(machineLogins, "gw")})
	})
}

func rightsTo(x plan.Export) registry.Rights {
	return registry.Rights{Exports: []plan.Export{x}}
}

func (w *works) invite(x plan.Export) {
	token, err := w.hub.Invite("gw", rightsTo(x))
	w.s.Must("invite", err)
	w.s.Await("join", func() error { return w.gw.Join(token) })
	time.Sleep(10 * time.Second)
}

func (w *works) add(x plan.Export) {
	w.s.Must("add an export", w.hub.Set("gw", registry.Edit{Entries: rightsTo(x)}))
	time.Sleep(5 * time.Second)
}

func (w *works) create(c nats.StreamConfig) {
	c.Name, c.Subjects = "SP", []string{"mach.>"}
	js := w.js(w.gw)
	w.s.Await("create the stream", func() error {
		_, err := js.AddStream(&c)
		return err
	})
}

// edit gives the stream other subjects.
func (w *works) edit(subjects ...string) {
	js := w.js(w.gw)
	w.s.Await("edit the stream", func() error {
		_, err := js.UpdateStream(&nats.StreamConfig{Name: "SP", Subjects: subjects})
		return err
	})
}

// publish sends n messages, one each second, and returns their time.
func (w *works) publish(topic string, n int) completeness.Interval {
	machine, began := mqttClientOf(w.s, w.gw, mqtttest.Connect{ClientID: "press"}), time.Now()
	defer machine.Disconnect()
	for i := range n {
		machine.Publish(mqtttest.Message{Topic: strings.ReplaceAll(topic, "N", fmt.Sprint(i)), Payload: "1", QoS: 1})
		time.Sleep(time.Second)
	}
	return completeness.Interval{Since: began, Until: time.Now()}
}

// offline runs a script while the gateway has no link.
func (w *works) offline(script func()) {
	w.s.Cut(w.gw, w.hub)
	time.Sleep(scenario.Patience)
	script()
	w.s.Net.Heal()
}

// swap replaces the gateway after a final report. The spare runs a script before its join.
func (w *works) swap(script func()) {
	token, err := w.hub.Replace("gw")
	w.s.Must("replace", err)
	time.Sleep(5 * time.Second)
	w.gw.Stop()
	time.Sleep(5 * time.Second)
	w.gw = w.s.Edge(machineLogins, "spare")
	script()
	w.s.Must("join", w.gw.Join(token))
	time.Sleep(10 * time.Second)
}

// wantOpen waits until the periods of MACH that are not final read as want, and returns them.
func (w *works) wantOpen(want string) (open []completeness.Period) {
	w.s.T.Helper()
	time.Sleep(5 * time.Second)
	request := completeness.Request{Stream: "MACH", Until: completeness.Stamp(time.Now()), Fresh: true}
	w.s.Await("the periods", func() error {
		var r completeness.Report
		w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, request, &r))
		open = slices.DeleteFunc(r.Blocks[0].Shops[0].Periods, func(p completeness.Period) bool { return p.State.Final() })
		var words []string
		for _, p := range open {
			words = append(words, string(p.State), string(p.Cause))
			if p.Missing != nil {
				words = append(words, fmt.Sprint(*p.Missing))
			}
		}
		if got := strings.TrimSpace(strings.Join(words, " ")); got != want {
			return fmt.Errorf("got %q, want %q: %+v, %+v", got, want, open, r.Blocks[0].Shops[0].Delay)
		}
		return nil
	})
	return open
}

func (w *works) wantCondition(m *scenario.Machine, code health.Code, want bool) {
	w.s.T.Helper()
	st, err := m.Status()
	w.s.Must("status", err)
	if st.Conditions.Has(code) != want {
		w.s.T.Errorf("%s has %v, want %s to be %v", m.Name, st.Conditions, code, want)
	}
}

func TestTimeBeforeAnExportRunsNeedsEvidence(t *testing.T) {
	late := func(x plan.Export, before, meanwhile func(*works)) func(*works) {
		return func(w *works) {
			w.invite(tillsBySubject)
			before(w)
			w.offline(func() {
				w.add(x)
				meanwhile(w)
			})
		}
	}
	spare := func(beforeJoin func(*works)) func(*works) {
		return func(w *works) {
			w.invite(machinesBySubject)
			w.swap(func() { beforeJoin(w) })
		}
	}
	steps := func(list ...func(*works)) func(*works) {
		return func(w *works) {
			for _, step := range list {
				step(w)
			}
		}
	}
	var (
		nothing  = steps()
		cycles   = func(w *works) { w.publish("mach/1", 5) }
		local    = func(w *works) { w.publish("hmi/1", 5) }
		restart  = func(w *works) { w.gw.Stop(); w.gw.Start() }
		powerCut = func(w *works) { w.gw.PowerCut(); w.gw.Start() }
		stream   = func(w *works) { w.create(nats.StreamConfig{}) }
		limited  = func(w *works) { w.create(nats.StreamConfig{MaxMsgs: 2}) }
		memory   = func(w *works) { w.create(nats.StreamConfig{Storage: nats.MemoryStorage}) }
		remove   = func(w *works) { w.s.Must("delete", w.js(w.gw).DeleteStream("SP")) }
		narrow   = func(w *works) { w.edit("mach.2") }
		widen    = func(w *works) { w.edit("mach.>", "hmi.>") }
		byName   = func(w *works) { w.invite(machinesByName) }
	)
	for name, c := range map[string]struct {
		script func(*works)
		want   string
	}{
		"new edge":                     {steps(cycles, func(w *works) { w.invite(machinesBySubject) }), ""},
		"idle spare":                   {spare(powerCut), ""},
		"spare with local traffic":     {spare(steps(local, restart)), ""},
		"spare that serves":            {spare(cycles), "gap no_stream 5"},
		"spare that serves and stops":  {spare(steps(cycles, restart)), "gap no_stream 5"},
		"spare that serves and dies":   {spare(steps(local, cycles, powerCut)), "gap no_stream"},
		"spare with a full list":       {spare(func(w *works) { w.publish("mach/N", 300) }), "gap no_stream 300"},
		"late plan":                    {late(machinesBySubject, nothing, cycles), "gap no_stream 5"},
		"late plan, machines are off":  {late(machinesBySubject, cycles, local), ""},
		"late plan, stream has all":    {late(machinesByName, steps(stream, local), steps(cycles, powerCut)), ""},
		"late plan, older removals":    {late(machinesByName, steps(limited, cycles), nothing), ""},
		"late plan, stream overflows":  {late(machinesByName, limited, cycles), "gap removed_early 3"},
		"late subjects of that stream": {late(machinesBySubject, limited, cycles), "gap removed_early 3"},
		"late plan, stream is remade":  {late(machinesByName, stream, steps(cycles, remove, stream)), "gap removed_early"},
		"late plan, memory is emptied": {late(machinesByName, memory, steps(cycles, restart)), "gap removed_early"},
		"late plan, memory has all":    {late(machinesByName, steps(memory, restart), cycles), ""},
		"memory stream comes in time":  {steps(byName, memory, cycles), ""},
		"stream is missing":            {steps(byName, cycles), "waiting"},
		"stream comes in time":         {steps(cycles, byName, local, stream, cycles), ""},
		"stream comes too late":        {steps(byName, cycles, restart, stream), "gap no_stream 5"},
		"stream is remade at rest":     {steps(stream, byName, cycles, remove, stream), ""},
		"stream is remade too late":    {steps(stream, byName, remove, cycles, stream), "gap no_stream 5"},
		"subjects are edited at rest":  {steps(stream, byName, cycles, narrow, local, widen, cycles), ""},
		"subjects are added":           {steps(stream, byName, local, widen, local, powerCut), ""},
		"subjects are given up":        {steps(stream, byName, narrow, cycles), "gap no_stream 5"},
		"subjects are put back":        {steps(stream, byName, narrow, restart, cycles, widen, cycles), "gap no_stream 5"},
		"subjects are put back offline": {steps(stream, byName, func(w *works) {
			w.offline(func() { steps(narrow, cycles, widen)(w) })
		}), "gap no_stream 5"},
		"subjects replace the stream": {steps(byName, cycles, func(w *works) {
			w.add(machinesBySubject)
			w.s.Must("remove", w.hub.Set("gw", registry.Edit{Entries: rightsTo(machinesByName), Remove: true}))
		}), "gap no_stream 5"},
		"owner accepts late": {func(w *works) {
			w.invite(tillsBySubject)
			reconfigure(w.s, w.gw, machineLogins+"\nlink { plan: ask }")
			w.add(machinesBySubject)
			w.publish("mach/1", 90)
			reconfigure(w.s, w.gw, machineLogins)
		}, ""},
		"late further subjects": {late(machinesBySubject, func(w *works) {
			w.add(plan.Export{Subjects: []string{"oven.>"}, To: "MACH"})
		}, cycles), "gap no_stream 5"},
	} {
		t.Run(name, func(t *testing.T) {
			runWorks(t, func(w *works) {
				c.script(w)
				w.wantOpen(c.want)
				w.wantCondition(w.hub, health.ExportLost, strings.HasPrefix(c.want, "gap"))
			})
		})
	}
}

func TestLossBeforeAnExportIsDueIsNamed(t *testing.T) {
	for name, script := range map[string]func(*works) completeness.Interval{
		"first export": func(w *works) completeness.Interval {
			w.publish("mach/1", 5)
			w.invite(machinesBySubject)
			return completeness.Interval{}
		},
		"mistyped subject": func(w *works) completeness.Interval {
			w.invite(plan.Export{Subjects: []string{"mcah.>"}, To: "MACH"})
			defer w.add(machinesBySubject)
			return w.publish("mach/1", 5)
		},
		"owner accepts late": func(w *works) completeness.Interval {
			w.invite(tillsBySubject)
			reconfigure(w.s, w.gw, machineLogins+"\nlink { plan: ask }")
			w.add(machinesBySubject)
			defer reconfigure(w.s, w.gw, machineLogins)
			return w.publish("mach/1", 90)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorks(t, func(w *works) {
				lost := script(w)
				w.wantOpen("")
				var r completeness.Report
				w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, completeness.Request{Stream: "MACH"}, &r))
				got := r.Blocks[0].Shops[0].Undue
				if got.Since.Sub(lost.Since).Abs() > time.Second || got.Until.Sub(lost.Until).Abs() > time.Second {
					t.Errorf("got %v, want %v", got, lost)
				}
				if began := r.Blocks[0].Shops[0].Started; name == "owner accepts late" && began.Sub(lost.Until).Abs() > 5*time.Second {
					t.Errorf("the export began at %v, want %v", began, lost.Until)
				}
				w.wantCondition(w.hub, health.ExportLost, false)
			})
		})
	}
}

func TestSubjectThatIsPutBackHasAGap(t *testing.T) {
	mistyped := plan.Export{Subjects: []string{"mcah.>"}, To: "MACH"}
	remove := func(w *works) {
		w.s.Must("remove the export", w.hub.Set("gw", registry.Edit{Entries: rightsTo(machinesBySubject), Remove: true}))
		time.Sleep(10 * time.Second)
	}
	for name, withdraw := range map[string]func(*works){
		"a typo":    func(w *works) { w.add(mistyped); remove(w) },
		"a removal": remove,
	} {
		t.Run(name, func(t *testing.T) {
			runWorks(t, func(w *works) {
				w.invite(machinesBySubject)
				withdraw(w)
				lost := w.publish("mach/1", 5)
				w.wantOpen("")
				w.add(machinesBySubject)
				got := w.wantOpen("gap no_stream 5")[0]
				if got.Since.Sub(lost.Since).Abs() > time.Second || got.Until.Sub(lost.Until).Abs() > time.Second {
					t.Errorf("got %v, want %v", got.Interval, lost)
				}
				w.wantCondition(w.hub, health.ExportLost, true)

				withdraw(w) // this time nothing is lost
				w.add(machinesBySubject)
				w.wantOpen("gap no_stream 5")
			})
		})
	}
}

func TestSpareBesideItsPredecessorHasAGap(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		token, err := w.hub.Replace("gw")
		w.s.Must("replace", err)
		old := w.gw
		w.gw = w.s.Edge(machineLogins, "spare")
		lost := w.publish("mach/1", 5)
		w.wantOpen("")
		old.Stop()
		time.Sleep(5 * time.Second)
		w.s.Must("join", w.gw.Join(token))
		got := w.wantOpen("gap no_stream 5")[0]
		if got.Since.Sub(lost.Since).Abs() > time.Second || got.Until.Sub(lost.Until).Abs() > time.Second {
			t.Errorf("got %v, want %v", got.Interval, lost)
		}
		w.wantCondition(w.hub, health.ExportLost, true)
	})
}

func TestLinkedEdgeGainsAnExportWhileMachinesPublish(t *testing.T) {
	for _, x := range []plan.Export{machinesBySubject, machinesByName} {
		runWorks(t, func(w *works) {
			if x.Stream != "" {
				w.create(nats.StreamConfig{MaxMsgs: 200})
			}
			w.invite(tillsBySubject)
			machine := mqttClientOf(w.s, w.gw, mqtttest.Connect{})
			for i := range 600 {
				if i == 300 {
					w.s.Must("add an export", w.hub.Set("gw", registry.Edit{Entries: rightsTo(x)}))
				}
				machine.Publish(mqtttest.Message{Topic: "mach/1", QoS: 1})
			}
			w.wantOpen("")
		})
	}
}

// The hub dies before its completeness logs have seen the plan. At its first scan the edge has a link, which it lacked at the change.
func TestEdgeThatLinksAfterAChangeGetsNoGrace(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(tillsBySubject)
		w.offline(func() {
			time.Sleep(time.Second) // between two scans
			w.s.Must("add an export", w.hub.Set("gw", registry.Edit{Entries: rightsTo(machinesBySubject)}))
			w.hub.Kill()
			time.Sleep(time.Second)
			w.publish("mach/1", 5)
			w.gw.Stop()
		})
		w.hub.Start()
		w.gw.Start()
		w.wantOpen("gap no_stream 5")
	})
}

func TestMissingStreamFailsTheCheck(t *testing.T) {
	runWorks(t, func(w *works) {
		w.create(nats.StreamConfig{})
		w.invite(machinesByName)
		w.swap(func() {})
		lost := w.publish("mach/1", 45)
		w.wantCondition(w.hub, health.StreamMissing, true)
		w.wantCondition(w.gw, health.StreamMissing, true)
		time.Sleep(time.Minute)
		w.create(nats.StreamConfig{})
		gap := w.wantOpen("gap no_stream 45")[0]
		if gap.Since.Sub(lost.Since).Abs() > time.Second || gap.Until.Sub(lost.Until).Abs() > time.Second {
			t.Errorf("the gap is %v, want %v", gap.Interval, lost)
		}
		w.wantCondition(w.hub, health.StreamMissing, false)
	})
}

func TestKnownLossOnAnExportedSubjectIsAGap(t *testing.T) {
	overflow := func(w *works) { w.offline(func() { w.publish("mach/1", 5) }) }
	unacknowledged := func(w *works) {
		mqttClientOf(w.s, w.gw, mqtttest.Connect{ClientID: "press"}).Send(mqtttest.Message{Topic: "mach/1", Payload: "1", QoS: 1, ID: 1}.Encode(packet.V311))
	}
	for name, c := range map[string]struct {
		stream nats.StreamConfig
		script func(*works)
		want   string
	}{
		"denied":          {script: func(w *works) { w.publish("mach/denied", 3) }, want: "gap mqtt_dropped 3"},
		"denied, local":   {script: func(w *works) { w.publish("hmi/denied", 3) }},
		"too large":       {nats.StreamConfig{MaxMsgSize: 2}, unacknowledged, ""},
		"two per subject": {nats.StreamConfig{MaxMsgsPerSubject: 2}, overflow, "gap dropped 3"},
		"last values":     {nats.StreamConfig{MaxMsgsPerSubject: 1}, overflow, ""},
		"rollups":         {nats.StreamConfig{MaxMsgsPerSubject: 2, AllowRollup: true}, overflow, ""},
		"denied and told": {script: func(w *works) {
			conn, err := w.gw.Dial(1883)
			w.s.Must("dial", err)
			mqtttest.Dial(w.s.T, conn, packet.V5, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "mach/denied", QoS: 1})
		}},
		"denied with pauses": {script: func(w *works) {
			for range 3 {
				w.publish("mach/denied", 2)
				time.Sleep(20 * time.Minute)
				w.gw.PowerCut()
				w.gw.Start()
			}
		}, want: "gap mqtt_dropped 6"},
		"denied before a crash": {script: func(w *works) {
			w.offline(func() {
				w.publish("mach/denied", 3)
				w.gw.PowerCut()
				w.gw.Start()
			})
		}, want: "gap mqtt_dropped"},
	} {
		t.Run(name, func(t *testing.T) {
			runWorks(t, func(w *works) {
				w.create(c.stream)
				w.invite(machinesByName)
				c.script(w)
				w.wantOpen(c.want)
			})
		})
	}
}

func TestClusteredSiteAnswersForAllItsNodes(t *testing.T) {
	runWorks(t, func(w *works) {
		nodes := w.s.Hubs(machineLogins, "a", "b", "c")
		w.gw = nodes[0]
		w.create(nats.StreamConfig{Replicas: 1})
		w.invite(machinesByName)
		w.publish("mach/1", 3)
		w.wantOpen("waiting")
		w.s.Must("delete", w.js(w.gw).DeleteStream("SP"))
		w.create(nats.StreamConfig{Replicas: 3})
		w.wantOpen("gap removed_early")
		w.closeGaps(completeness.Interval{})
		for _, w.gw = range nodes {
			w.publish("mach/denied", 1)
		}
		w.wantOpen("gap mqtt_dropped 3")
	})
}

func TestSiteInTheWrongGroupAnswersForThatTime(t *testing.T) {
	runWorks(t, func(w *works) {
		w.gw = w.s.Hubs(machineLogins, "a", "b", "c")[0]
		w.create(nats.StreamConfig{Replicas: 3, MaxMsgs: 2})
		refused := machinesBySubject
		refused.Except = []string{"mach.debug"} // a cluster cannot run it
		w.invite(refused)
		w.publish("mach/1", 5)
		w.s.Must("add", w.hub.Set("gw", registry.Edit{Entries: rightsTo(machinesByName)}))
		w.s.Must("remove", w.hub.Set("gw", registry.Edit{Entries: rightsTo(refused), Remove: true}))
		for range 100 { // each listing reads the ended link again
			_, err := w.hub.Edges()
			w.s.Must("list the edges", err)
			time.Sleep(20 * time.Millisecond)
		}
		w.wantOpen("gap removed_early 3")
	})
}

func TestWhyNamesADeniedDevice(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.publish("mach/denied", 1)
		for subject, want := range map[string]bool{"mach.denied": true, "mach.1": false} {
			var paths []admin.Path
			w.s.Must("why", w.gw.Do(admin.WhyCommand, admin.WhyRequest{Subject: subject}, &paths))
			named := slices.ContainsFunc(paths[0].Steps, func(s admin.Step) bool {
				return s.To == "from client press" && strings.Contains(s.Detail, "lacks the permission")
			})
			if named != want {
				t.Errorf("%s: %+v", subject, paths)
			}
		}
	})
}

func TestWhyNamesDevicesThatGetNoAnswer(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		mqttClientOf(w.s, w.gw, mqtttest.Connect{ClientID: "oven"}).Publish(mqtttest.Message{Topic: "mach/denied"})
		w.s.Connect(w.gw, nats.UserInfo("m", "long-enough-secret"), ignoreErrors)
		time.Sleep(2 * time.Minute)
		reconfigure(w.s, w.gw, strings.Replace(machineLogins, "long-enough", "another-long", 1))
		time.Sleep(30 * time.Second)
		var paths []admin.Path
		w.s.Must("why", w.gw.Do(admin.WhyCommand, admin.WhyRequest{Subject: "mach.denied"}, &paths))
		for _, want := range []string{"from client oven", "from locked-out clients"} {
			if !slices.ContainsFunc(paths[0].Steps, func(s admin.Step) bool { return s.To == want }) {
				t.Errorf("no step %q in %+v", want, paths[0])
			}
		}
	})
}

func TestDeviceThatGivesUpOnAFullStreamFailsBothChecksUntilItStores(t *testing.T) {
	runWorks(t, func(w *works) {
		w.create(nats.StreamConfig{MaxMsgs: 1, Discard: nats.DiscardNew})
		w.invite(machinesByName)
		w.offline(func() {
			w.publish("mach/1", 1)
			machine := mqttClientOf(w.s, w.gw, mqtttest.Connect{})
			machine.Send(mqtttest.Message{Topic: "mach/1", QoS: 1, ID: 1}.Encode(packet.V311))
			machine.Quiet(10 * time.Second)
			machine.Disconnect()
			time.Sleep(10 * time.Second)
			w.wantCondition(w.gw, health.ExportRefused, true)
		})
		w.wantOpen("")
		w.wantCondition(w.hub, health.ExportRefused, true)

		w.s.Must("purge", w.js(w.gw).PurgeStream("SP"))
		w.publish("mach/1", 1)
		time.Sleep(10 * time.Second)
		w.wantCondition(w.gw, health.ExportRefused, false)
		w.wantCondition(w.hub, health.ExportRefused, false)
	})
}

func TestHubSeesWhatIsNotStored(t *testing.T) {
	for consent, want := range map[string]string{
		"":                           " no_responders 10 ,  denied 2 ",
		"logs: true":                 "refund.card no_responders 10 till, mach.denied denied 2 press",
		`logs: true, deny: ["hr.>"]`: " no_responders 10 ,  denied 2 ",
	} {
		runWorks(t, func(w *works) {
			reconfigure(w.s, w.gw, machineLogins+"\nlink { "+consent+" }")
			w.invite(machinesBySubject)
			w.publish("hmi/1", 1)
			w.publish("mach/denied", 2)
			till := w.s.Connect(w.gw, nats.Name("till"))
			for range 10 {
				_, _ = till.Request("price.of", nil, time.Second)
				_, _ = till.RequestMsg(&nats.Msg{Subject: "refund.card", Header: nats.Header{nats.MsgIdHdr: {"1"}}}, time.Second)
				time.Sleep(time.Second)
			}
			w.wantCondition(w.gw, health.SubjectUnstored, true)
			w.gw.Stop()
			w.gw.Start()
			time.Sleep(10 * time.Second)

			text := func(entries []unstored.Entry) string {
				var words []string
				for _, e := range entries {
					words = append(words, fmt.Sprint(e.Subject, " ", e.Cause, " ", e.Msgs, " ", e.Client))
				}
				return strings.Join(words, ", ")
			}
			st, err := w.gw.Status()
			w.s.Must("status", err)
			if got := text(st.Unstored); got != "refund.card no_responders 10 till, mach.denied denied 2 press, hmi.1 no_stream 1 press" {
				t.Errorf("the edge lists %s", got)
			}
			r, err := w.hub.Edges()
			w.s.Must("list the edges", err)
			if got := text(r.Edges[0].Unstored); got != want {
				t.Errorf("with %q the hub lists %q, want %q", consent, got, want)
			}
			w.add(plan.Export{Subjects: []string{"refund.>"}, To: "REFUNDS"})
			w.wantCondition(w.gw, health.SubjectUnstored, false)
		})
	}
}
