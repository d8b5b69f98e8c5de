package scenario_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/storage"
	"petiole/test/scenario"
)

// twoStreams is a gateway whose readings are the numbers from 1. The rule `changes` sends each of them.
type twoStreams struct {
	*works
	sent int
}

func runTwoStreams(t *testing.T, script func(*twoStreams)) {
	runWorks(t, func(w *works) { script(&twoStreams{works: w}) })
}

func ruleWithRawTo(rawTo string) plan.Export {
	return plan.Export{Subjects: []string{"mach.>"}, To: "TAGS", Reduce: "changes", RawTo: rawTo}
}

func (w *twoStreams) read(n int) {
	machine := mqttClientOf(w.s, w.gw, mqtttest.Connect{ClientID: "press"})
	defer machine.Disconnect()
	for range n {
		w.sent++
		machine.Publish(mqtttest.Message{Topic: "mach/press", Payload: fmt.Sprint(w.sent), QoS: 1})
		time.Sleep(time.Second)
	}
	time.Sleep(time.Minute)
}

// payloads returns those of a stream, or "" if there is none.
func (w *twoStreams) payloads(m *scenario.Machine, stream string) string {
	var list []string
	if st, ok := m.Node().Engine.Stream(stream); ok {
		w.s.Must("read "+stream, st.Range(1, func(m storage.Message) bool {
			list = append(list, string(m.Data))
			return true
		}))
	}
	return strings.Join(list, " ")
}

// has waits until the hub's stream has exactly these payloads.
func (w *twoStreams) has(stream, want string) {
	w.s.T.Helper()
	time.Sleep(time.Minute)
	w.s.Await(stream, func() error {
		if got := w.payloads(w.hub, stream); got != want {
			return fmt.Errorf("it has %q, want %q", got, want)
		}
		return nil
	})
}

func (w *twoStreams) status(m *scenario.Machine) admin.Status {
	st, err := m.Status()
	w.s.Must("status", err)
	return st
}

func (w *twoStreams) well() {
	w.s.T.Helper()
	for _, m := range []*scenario.Machine{w.gw, w.hub} {
		if failing := w.status(m).Conditions.Failing(); len(failing) > 0 {
			w.s.T.Errorf("the check of %s fails: %+v", m.Name, failing)
		}
	}
}

// open returns the states and causes of a stream's periods that are not final.
func (w *twoStreams) open(stream string) string {
	var r completeness.Report
	request := completeness.Request{Stream: stream, Until: completeness.Stamp(time.Now()), Fresh: true}
	w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, request, &r))
	time.Sleep(time.Minute)
	w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, request, &r))
	var words []string
	for _, p := range r.Blocks[0].Shops[0].Periods {
		if !p.State.Final() {
			words = append(words, string(p.State), string(p.Cause))
		}
	}
	return strings.TrimSpace(strings.Join(words, " "))
}

func (w *twoStreams) complete(streams ...string) {
	w.s.T.Helper()
	for _, stream := range streams {
		if open := w.open(stream); open != "" {
			w.s.T.Errorf("%s has the periods %q", stream, open)
		}
	}
}

func (w *twoStreams) setRawTo(stream string) {
	w.s.Must("set raw_to", w.hub.Set("gw", registry.Edit{Entries: rightsTo(plan.Export{Subjects: []string{"mach.>"}, To: "TAGS"}), RawTo: &stream}))
	time.Sleep(5 * time.Second)
}

func (w *twoStreams) joinWithoutExports() {
	token, err := w.hub.Invite("gw", registry.Rights{Streams: []string{"*"}})
	w.s.Must("invite", err)
	w.s.Must("join", w.gw.Join(token))
}

// configure sets the exports in the edge's own file.
func (w *twoStreams) configure(exports string) {
	w.gw.Configure(machineLogins+"\nexports: ["+exports+"]", "")
	w.s.Must("reload", w.gw.Reload())
}

func TestRawToThroughAPowerCutAndASwap(t *testing.T) {
	runTwoStreams(t, func(w *twoStreams) {
		x := ruleWithRawTo("MACH")
		x.Prefix, x.Origin = "gw", true
		w.invite(x)
		w.read(2)
		w.offline(func() {
			w.read(2)
			if open := w.open("MACH"); open == "" {
				t.Error("MACH is complete while its readings wait")
			}
			cutPower(w.gw)
		})
		w.has("MACH", "1 2 3 4")
		w.swap(func() {})
		w.read(2)
		w.has("MACH", "1 2 3 4 5 6")
		w.has("TAGS", "1 2 3 4 5 6")
		w.complete("MACH", "TAGS")
		w.well()

		m, err := w.js(w.hub).GetLastMsg("MACH", "gw.mach.press")
		if err != nil || m.Header.Get("Petiole-Edge") != "gw" {
			t.Errorf("the last reading is %+v, %v", m, err)
		}
		if _, second := w.gw.Node().Engine.Stream("EXPORT_MACH"); second || w.payloads(w.gw, "RAW_TAGS") != "5 6" {
			t.Error("the readings are not stored once, in the rule's stream")
		}
	})
}

func TestRawToRefillsARestoredHub(t *testing.T) {
	runTwoStreams(t, func(w *twoStreams) {
		w.invite(ruleWithRawTo("MACH"))
		w.read(1)
		backup, err := w.hub.Backup()
		w.s.Must("back up", err)
		w.read(2)
		w.hub.Stop()
		w.hub.Restore(backup)
		w.hub.Start()
		w.has("MACH", "1 2 3")
		w.complete("MACH")
	})
}

func TestRawToComesAndGoes(t *testing.T) {
	runTwoStreams(t, func(w *twoStreams) {
		x := ruleWithRawTo("")
		x.Keep = "1h"
		w.invite(x)
		w.read(1)
		w.setRawTo("MACH")
		w.read(1)
		w.has("MACH", "2")
		w.complete("MACH")

		w.setRawTo("")
		w.read(1)
		w.has("MACH", "2")
		w.complete("MACH", "TAGS")
		w.well()

		w.setRawTo("MACH")
		w.read(1)
		w.has("MACH", "2 3 4")
		w.complete("MACH", "TAGS")
		w.well()

		w.setRawTo("")
		w.read(1)
		time.Sleep(2 * time.Hour)
		if kept := w.payloads(w.gw, "RAW_TAGS"); kept != "" {
			t.Errorf("the edge still keeps %q", kept)
		}
		w.setRawTo("MACH")
		w.read(1)
		w.has("MACH", "2 3 4 6")
		w.has("TAGS", "1 2 3 4 5 6")
		w.complete("MACH", "TAGS")
		w.well()
	})
}

func TestLateRawToLeavesAGap(t *testing.T) {
	runTwoStreams(t, func(w *twoStreams) {
		w.invite(ruleWithRawTo(""))
		w.offline(func() {
			w.setRawTo("MACH")
			w.read(2)
		})
		time.Sleep(scenario.Patience)
		w.read(1)
		w.has("MACH", "3")
		if open := w.open("MACH"); open != "gap "+string(fleet.RemovedEarly) {
			t.Errorf("MACH has the periods %q", open)
		}
		w.complete("TAGS")
	})
}

// The edge has not got the plan with the rule, and offers the backlog of its former export.
func TestRuleJoinsAnExportThatHasReaders(t *testing.T) {
	runTwoStreams(t, func(w *twoStreams) {
		w.invite(machinesBySubject)
		w.read(1)
		_, err := w.js(w.hub).AddConsumer("MACH", &nats.ConsumerConfig{Durable: "scada", AckPolicy: nats.AckExplicitPolicy})
		w.s.Must("add a reader", err)
		w.offline(func() {
			w.read(1)
			edit := registry.Edit{Entries: rightsTo(plan.Export{Subjects: []string{"mach.>"}, To: "TAGS"}), Reduce: new("changes"), RawTo: new("MACH")}
			request := &planning.SetRequest{Pattern: "gw", Edit: edit} // it needs neither --force nor --yes
			w.s.Must("add the rule", w.hub.Do(request.Command(), request, &[]planning.SetResult{}))
		})
		w.has("MACH", "1 2")
		w.read(1)
		w.has("MACH", "1 2 3")
		w.has("TAGS", "3")
		w.complete("MACH", "TAGS")
		w.well()
	})
}

// The edge's own file changes while the readings 2 and 3 wait. 1 has arrived before, and 4 follows.
func TestRawToKeepsItsBacklogThroughEdits(t *testing.T) {
	const (
		plain  = `{subjects: "mach.>", to: MACH}`
		both   = `{subjects: "mach.>", to: TAGS, reduce: changes, raw_to: MACH}`
		only   = `{subjects: "mach.>", to: TAGS, reduce: changes}`
		byName = `{stream: SP, to: TAGS, reduce: changes, raw_to: MACH}`
		all    = "1 2 3 4"
	)
	edited := func(from, old, to string) string { return strings.Replace(from, old, to, 1) }
	for name, c := range map[string]struct {
		before, after     string
		ownStream         string // "before" or "meanwhile": when a client creates a stream on the subjects
		mach, tags, other string
		lost              uint64
	}{
		"no change":        {before: both, after: both, mach: all, tags: all},
		"rule added":       {before: plain, after: both, mach: all, tags: "4"},
		"rule edited":      {before: both, after: edited(both, "changes", `"changes deadband=0.5"`), mach: all, tags: all},
		"rule widened":     {before: edited(both, "mach.>", "mach.*"), after: both, mach: all, tags: all},
		"results moved":    {before: both, after: edited(both, "TAGS", "OTHER"), mach: all, tags: "1", other: "2 3 4"},
		"readings moved":   {before: both, after: edited(both, "MACH", "OTHER"), mach: "1", tags: all, other: "2 3 4"},
		"backlog shared":   {before: edited(plain, "MACH", "TAGS"), after: both, mach: "2 3 4", tags: all},
		"rule removed":     {before: both, after: plain, mach: all, tags: "1", lost: 2},
		"key removed":      {before: both, after: only, mach: "1", tags: all, lost: 2},
		"stream takes":     {before: both, after: both, ownStream: "meanwhile", mach: all, tags: all},
		"stream covers":    {before: both, after: both, ownStream: "before", mach: all, tags: all},
		"covered, removed": {before: both, after: only, ownStream: "before", mach: "1", tags: all, lost: 2},
		"by name":          {before: byName, after: byName, ownStream: "before", mach: all, tags: all},
		"named, removed":   {before: byName, after: edited(byName, ", raw_to: MACH", ""), ownStream: "before", mach: "1", tags: all, lost: 2},
		"former recipe":    {before: only + `, {stream: SP, to: MACH}`, after: both, ownStream: "before", mach: all, tags: all},
	} {
		t.Run(name, func(t *testing.T) {
			runTwoStreams(t, func(w *twoStreams) {
				w.joinWithoutExports()
				if c.ownStream == "before" {
					w.create(nats.StreamConfig{})
				}
				w.configure(c.before)
				w.read(1)
				w.offline(func() {
					w.read(2)
					if c.ownStream == "meanwhile" {
						w.create(nats.StreamConfig{})
					}
					w.configure(c.after)
					w.read(1)
					cutPower(w.gw)
				})
				w.has("MACH", c.mach)
				w.has("TAGS", c.tags)
				w.has("OTHER", c.other)
				var sum fleet.Ledger
				for _, x := range w.status(w.gw).Hub.Exports {
					sum.Add(&x.Ledger)
				}
				if sum.Lost.Total().Msgs != c.lost || sum.Lost[fleet.Unexported].Msgs != c.lost || sum.Waiting+sum.PossibleDuplicates.Msgs > 0 {
					t.Errorf("the ledgers add up to %+v, want %d unexported", sum, c.lost)
				}
				if c.lost == 0 {
					w.well()
				}
			})
		})
	}
}

// While some export fills MACH, it gets each reading once and in order, whatever happens to the rule.
func TestRawToSurvivesRandomEdits(t *testing.T) {
	exports := []string{
		`{subjects: "mach.>", to: MACH, keep: 7d}`,
		`{subjects: "mach.>", to: TAGS, reduce: changes, raw_to: MACH}`,
		`{subjects: "mach.*", to: TAGS, reduce: changes, raw_to: MACH, keep: 1s}`,
		`{subjects: "mach.>", except: "mach.other", to: TAGS, reduce: "every=1h", raw_to: MACH}`,
		`{subjects: "mach.>", to: OTHER, reduce: "every=1h", raw_to: MACH}`,
	}
	for seed := range uint64(effort.Pick(4, 30)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runTwoStreams(t, func(w *twoStreams) {
				random, want := rand.New(rand.NewPCG(seed, 0)), []string{}
				w.joinWithoutExports()
				for range 12 {
					x := exports[random.IntN(len(exports))]
					w.configure(x)
					w.read(1)
					want = append(want, fmt.Sprint(w.sent))
					event := random.IntN(4)
					t.Log(w.sent, x, event)
					switch event {
					case 0:
						w.s.Cut(w.gw, w.hub)
					case 1:
						w.s.Net.Heal()
						time.Sleep(scenario.Patience)
					case 2:
						cutPower(w.gw)
					}
				}
				w.s.Net.Heal()
				w.has("MACH", strings.Join(want, " "))
				for _, x := range w.status(w.gw).Hub.Exports {
					if l := x.Ledger; x.To == "MACH" && (l.Stored != uint64(w.sent) || l.Acknowledged() != l.Stored || x.Failing) {
						t.Errorf("the export is %+v", x)
					}
				}
			})
		})
	}
}
