package scenario_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// audited is a hub whose sink writes a file each hour.
type audited struct {
	archive
	hubs []*scenario.Machine
	sold int
}

func runAudited(t *testing.T, nodes []string, script func(*scenario.Site, *audited)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := &audited{archive: newArchive(s)}
		a.hubs = s.Hubs(a.settings("1h"), nodes...)
		script(s, a)
	})
}

func (a *audited) join(shop *scenario.Machine) *scenario.Machine {
	var token string
	a.s.Await("invite", func() (err error) {
		token, err = a.hubs[0].Invite(shop.Name, registry.Rights{Exports: []plan.Export{
			{Subjects: []string{"pos.>"}, To: "SALES"},
		}})
		return err
	})
	a.s.Must("join", shop.Join(token))
	return shop
}

func (a *audited) js(m *scenario.Machine) nats.JetStreamContext {
	js, err := a.s.Connect(m, nats.NoReconnect()).JetStream()
	a.s.Must("use JetStream", err)
	return js
}

// sell returns all time up to a second after the sale.
func (a *audited) sell(shop *scenario.Machine) completeness.Interval {
	till := a.js(shop)
	a.sold++
	a.s.Await("sell", func() error {
		_, err := till.Publish("pos.1", fmt.Append(nil, a.sold))
		return err
	})
	time.Sleep(time.Second)
	return completeness.Interval{Until: completeness.Stamp(time.Now())}
}

func worstStates(shops []completeness.Shop, within completeness.Interval) string {
	var words []string
	for _, shop := range shops {
		words = append(words, fmt.Sprint(shop.Edge, " ", completeness.Worst(shop.Periods, within)))
	}
	return strings.Join(words, ", ")
}

func (a *audited) wantFile(within completeness.Interval, want string, rows int) {
	a.s.T.Helper()
	written := len(a.rows())
	content, err := os.ReadFile(filepath.Join(a.dir, ".sink", "periods.json"))
	a.s.Must("read the periods", err)
	var list []sink.PeriodRow
	a.s.Must("decode the periods", json.Unmarshal(content, &list))
	if got := worstStates(sink.PeriodsOf(list).Shops(registry.Matcher("*", false), within), within); got != want || written != rows {
		a.s.T.Fatalf("%d rows and %s, want %d and %s:\n%s", written, got, rows, want, content)
	}
}

// want waits for an answer of each running node, and compares it with the directory.
func (a *audited) want(within completeness.Interval, want string, rows int) {
	a.s.T.Helper()
	for _, hub := range a.hubs {
		if hub.Node() == nil {
			continue
		}
		a.s.Await("the periods at "+hub.Name, func() error {
			var r completeness.Report
			err := hub.Do(completeness.ReportCommand, completeness.Request{Interval: within, Sink: "SALES", Fresh: true}, &r)
			if err == nil && (len(r.Blocks) != 1 || r.Blocks[0].Problem != "" || worstStates(r.Blocks[0].Shops, within) != want) {
				err = fmt.Errorf("got %+v, want %s", r, want)
			}
			return err
		})
		a.wantFile(within, want, rows)
	}
}

func (a *audited) closeGaps(within completeness.Interval) {
	req := periods.CloseRequest{Interval: within, Reason: "keyed in"}
	a.s.Must("close", a.hubs[0].Do(periods.CloseCommand, req, &periods.CloseResult{}))
}

func TestSinkWritesPeriodsBehindItsRows(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			runAudited(t, nodes, func(s *scenario.Site, a *audited) {
				ely, hull := a.join(s.Edge("", "ely")), a.join(s.Edge("", "hull"))
				a.want(a.sell(ely), "ely complete, hull complete", 1)
				s.Cut(hull, a.hubs...)
				a.sell(hull)
				day := a.sell(ely)
				s.Must("ask for marks", a.hubs[0].Do(completeness.ReportCommand, completeness.Request{AtHub: true, Fresh: true}, &completeness.Report{}))
				time.Sleep(time.Minute)
				a.wantFile(day, "ely waiting, hull waiting", 1)
				a.want(day, "ely complete, hull waiting", 2)
				a.sell(ely)
				a.want(day, "ely complete, hull waiting", 2) // a repeated question forces no file

				writer := writerOf(s, a.hubs)
				if writer.Kill(); len(nodes) == 1 {
					writer.Start()
				}
				s.Net.Heal()
				a.want(day, "ely complete, hull complete", 4)
			})
		})
	}
}

func TestSinkPeriodsShowItsOwnLosses(t *testing.T) {
	runAudited(t, []string{"hub"}, func(s *scenario.Site, a *audited) {
		hub, ely := a.hubs[0], a.join(s.Edge("", "ely"))
		before := a.sell(ely)
		a.want(before, "ely complete", 1)
		reconfigure(s, hub, "")
		day := a.sell(ely)
		s.Must("purge", a.js(hub).PurgeStream("SALES"))
		reconfigure(s, hub, a.settings("1h"))
		a.want(day, "ely gap", 1)
		wantCheck(s, hub, "a gap: ")
		a.closeGaps(day)
		a.want(day, "ely closed", 1)
		wantCheck(s, hub, "")
		s.Must("acknowledge, as scripts for 0.6 do", hub.Ack(health.SinkGap))
		a.want(before, "ely complete", 1)

		names, _ := filepath.Glob(filepath.Join(a.dir, "*", "*.gz"))
		s.Must("remove the file", os.Remove(names[0]))
		time.Sleep(time.Second)
		a.want(before, "ely gap", 0)
	})
}

func TestLateSinkKnowsNoEarlierPeriods(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := &audited{archive: newArchive(s), hubs: s.Hubs("", "hub")}
		ely := a.join(s.Edge("", "ely"))
		early := a.sell(ely)
		time.Sleep(10 * time.Second)
		s.Must("purge", a.js(a.hubs[0]).PurgeStream("SALES"))
		reconfigure(s, a.hubs[0], a.settings("1s"))
		a.want(early, "ely unknown", 0)
		late := completeness.Interval{Since: a.sell(ely).Until, Until: a.sell(ely).Until}
		time.Sleep(16 * time.Minute) // without a demand
		a.wantFile(late, "ely complete", 2)
	})
}

func TestSinkPeriodsOutlastARestoreOfTheHub(t *testing.T) {
	runAudited(t, []string{"hub"}, func(s *scenario.Site, a *audited) {
		hub, ely := a.hubs[0], a.join(s.Edge("", "ely"))
		a.want(a.sell(ely), "ely complete", 1)
		backup, err := hub.Backup()
		s.Must("back up", err)
		hull := a.join(s.Edge("", "hull"))
		before := completeness.Interval{Until: completeness.Stamp(time.Now())}
		a.want(before, "ely complete, hull complete", 1)
		hub.Kill()
		day := a.sell(hull)
		hub.Restore(backup)
		hub.Start()
		a.want(day, "ely complete, hull gap", 1)
		a.want(before, "ely complete, hull complete", 1)
		wantCheck(s, hub, "")
		if events, _ := filepath.Glob(filepath.Join(a.dir, "*.event")); len(events) != 1 {
			t.Errorf("events: %v", events)
		}
		a.closeGaps(day)
		a.want(day, "ely complete, hull closed", 1)
		a.join(hull)
		a.want(day, "ely complete, hull complete", 2)
	})
}

// The restored hub has neither the stream nor its completeness logs. Only the destination knows of the export.
func TestSinkPeriodsWaitAfterARestoreFromBeforeTheStream(t *testing.T) {
	runAudited(t, []string{"hub"}, func(s *scenario.Site, a *audited) {
		hub := a.hubs[0]
		backup, err := hub.Backup()
		s.Must("back up", err)
		ely := a.join(s.Edge("", "ely"))
		a.want(a.sell(ely), "ely complete", 1)
		hub.Kill()
		day := a.sell(ely)
		ely.Stop()
		hub.Restore(backup)
		hub.Start()
		awaitSink(s, hub, "the error", func(st *fleet.Sink) bool { return st.Error != "" })
		for pattern, want := range map[string]string{"": "ely waiting", "ely": "ely waiting", "york": ""} {
			var r completeness.Report
			s.Must("reconcile", hub.Do(completeness.ReportCommand, completeness.Request{Interval: day, Pattern: pattern, Fresh: true}, &r))
			got := ""
			for _, b := range r.Blocks {
				if got += worstStates(b.Shops, day); !strings.Contains(b.Problem, "there is no stream SALES") {
					t.Errorf("%q: the sink's problem is %q", pattern, b.Problem)
				}
			}
			if got != want {
				t.Errorf("%q: got %q, want %q", pattern, got, want)
			}
		}
		ely.Start()
		a.join(ely)
		a.want(day, "ely complete", 2)
	})
}

func TestSinkTellsABackupWithoutItsStreamFromADeletion(t *testing.T) {
	runAudited(t, []string{"hub"}, func(s *scenario.Site, a *audited) {
		hub := a.hubs[0]
		backup, err := hub.Backup()
		s.Must("back up", err)
		ely := a.join(s.Edge("", "ely"))
		a.want(a.sell(ely), "ely complete", 1)
		hub.Kill()
		day := a.sell(ely)
		hub.Restore(backup)
		hub.Start()
		time.Sleep(time.Minute)
		a.join(ely)
		a.want(day, "ely complete", 2)
		wantCheck(s, hub, "")
		awaitSink(s, hub, "the note", func(st *fleet.Sink) bool { return st.Conditions.Has(health.SinkRestore) })

		s.Must("delete the stream", a.js(hub).DeleteStream("SALES"))
		a.sell(ely)
		awaitSink(s, hub, "the alarm", func(st *fleet.Sink) bool { return st.Conditions.Failing().Has(health.SinkRestore) })
		wantCheck(s, hub, "the stream was recreated")
	})
}

func TestSinkPeriodsWaitForAnUnknownShop(t *testing.T) {
	runAudited(t, []string{"hub"}, func(s *scenario.Site, a *audited) {
		hub := a.hubs[0]
		a.want(a.sell(a.join(s.Edge("", "ely"))), "ely complete", 1)
		backup, err := hub.Backup()
		s.Must("back up", err)
		reconfigure(s, hub, "") // so the sink does not learn of the shop
		york := a.join(s.Edge("", "york"))
		day := a.sell(york)
		hub.Kill()
		hub.Restore(backup)
		hub.Start()
		reconfigure(s, hub, a.settings("1h"))
		a.want(day, "(unknown edge) waiting, ely complete", 1)

		s.Must("forget", hub.Do(upkeep.ForgetCommand, "york", &struct{}{}))
		hub.Stop()
		hub.Start()
		time.Sleep(5 * time.Minute) // the shop goes on dialing
		a.want(day, "ely complete", 1)
		a.join(york)
		a.want(day, "ely complete, york complete", 2)
	})
}
