package scenario_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/test/scenario"
)

// planner changes plans at a hub.
type planner struct {
	*scenario.Site
	hub *scenario.Machine
}

func exportsOf(texts ...string) (r registry.Rights) {
	for _, text := range texts {
		x, _ := invite.ParseExport(text) // the hub refuses the zero value
		r.Exports = append(r.Exports, x)
	}
	return r
}

func (p planner) try(req planning.SetRequest) (results []planning.SetResult, _ error) {
	err := p.hub.Do(req.Command(), req, &results)
	return results, err
}

// export does what `hub edges set '*' --force --yes --export` does.
func (p planner) export(text string) {
	p.T.Helper()
	_, err := p.try(planning.SetRequest{Pattern: "*", Force: true, Yes: true, Edit: registry.Edit{Entries: exportsOf(text)}})
	p.Must("export "+text, err)
}

func (p planner) fleet(command string, req planning.FleetRequest) (r planning.FleetResult) {
	p.T.Helper()
	p.Must(command, p.hub.Do(command, req, &r))
	return r
}

func (p planner) undo() {
	p.T.Helper()
	if r := p.fleet(planning.FleetUndoCommand, planning.FleetRequest{Force: true, Yes: true}); !r.Done {
		p.T.Fatalf("undo: %+v", r)
	}
}

// shown returns the output of `hub fleet show`, as `diff` reads it.
func (p planner) shown() planning.FleetRequest {
	p.T.Helper()
	var view planning.FleetView
	p.Must("show", p.hub.Do(planning.FleetShowCommand, struct{}{}, &view))
	path, text := filepath.Join(p.T.TempDir(), "fleet.conf"), fleetfile.Format(view.Groups, view.Unstored)
	p.Must("save", os.WriteFile(path, []byte(text), 0o600))
	file, _, err := fleetfile.Read(path)
	p.Must(text, err)
	return planning.FleetRequest{File: file}
}

// rights returns the rights of the named edges, without their times.
func (p planner) rights(names []string) map[string]registry.Rights {
	all := map[string]registry.Rights{}
	for _, name := range names {
		var view planning.PlanView
		p.Must("show "+name, p.hub.Do(planning.PlanCommand, name, &view))
		view.Changed = time.Time{}
		all[name] = view.Rights
	}
	return all
}

func (p planner) events() int {
	var h registry.History
	p.Must("history", p.hub.Do(upkeep.HistoryCommand, upkeep.HistoryRequest{}, &h))
	return len(h.Events)
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func randomChange(r *rand.Rand, names []string) planning.SetRequest {
	req := planning.SetRequest{Pattern: oneOf(r, "*", "shop-*", oneOf(r, names...))}
	e := &req.Edit
	e.Entries = exportsOf(oneOf(r, "a.>", "a.>", "a.b.>", "a.*.c", "a.b.c", "a.x,b.>", "b.>", "topic c", "S") + "=" + oneOf(r, "A", "B", "C", "D_{name}"))
	e.Inside, e.Remove = r.IntN(2) == 0, r.IntN(6) == 0
	switch r.IntN(10) {
	case 0:
		e.Keep, e.Origin = new(oneOf(r, "168h", "36h", "7d")), new(true)
	case 1:
		e.Prefix, e.Entries.Live = new(oneOf(r, "{name}", "s{n}", "")), []plan.Live{{Down: "cmd.>"}, {Broadcast: "all"}}
	case 2:
		e.Entries.Imports, e.MaxBytes, e.Protect = []plan.Import{{Stream: "KV_K", Filter: "{name}.>"}}, new(plan.Volume(1<<20)), new(plan.On)
	case 3:
		e.Rate, e.Manage, e.Entries.Streams = new(plan.Rate(64_123)), new(true), []string{"D_*"}
	case 4:
		req.Expect = &plan.Expect{Within: 90 * time.Minute, Days: "Mon-Sat", Hours: "08:00-20:00"}
	case 5:
		e.Reduce, e.Entries.Extra.Subscribe.Allow = new("changes"), []string{"jobs.{name} workers"}
	}
	return req
}

func exported(exports []plan.Export, sample string) bool {
	return slices.ContainsFunc(exports, func(x plan.Export) bool { return subject.In(x.Set(), sample) })
}

// checkEnded fails if a subject has lost its export, and neither a harm nor --remove names it.
func checkEnded(t *testing.T, req planning.SetRequest, r planning.SetResult, before, after registry.Rights) {
	var named []plan.Export
	for _, h := range r.RiskyChanges {
		if h.Code == health.ExportEnded {
			named = append(named, h.Export)
		}
	}
	if req.Edit.Remove {
		named = req.Edit.Entries.Exports
	}
	lost := slices.DeleteFunc([]string{"a.b", "a.x", "a.b.c", "a.b.d", "a.x.c", "a.x.d", "b.a", "c"}, func(s string) bool {
		return !exported(before.Exports, s) || exported(after.Exports, s)
	})
	if slices.ContainsFunc(lost, func(s string) bool { return !exported(named, s) }) || len(lost) == 0 && len(named) > 0 && !req.Edit.Remove {
		t.Fatalf("from %q to %q: %q have ended, and the harms are %+v", before.Plan.Lines(), after.Plan.Lines(), lost, r.RiskyChanges)
	}
}

func withoutTimes(results []planning.SetResult) string {
	for _, r := range results {
		for i := range r.RiskyChanges {
			r.RiskyChanges[i].Time = time.Time{}
		}
	}
	text, _ := json.Marshal(results) // they were decoded from JSON
	return string(text)
}

func TestRandomChanges(t *testing.T) {
	names := []string{"shop-1", "shop-2", "a", "Köln 3", "berlin.mitte", "東京"}
	for seed := range effort.Pick[uint64](1, 12) {
		scenario.Run(t, seed, func(s *scenario.Site) {
			p := planner{s, s.Hubs("", "hub")[0]}
			for _, name := range names {
				_, err := p.hub.Invite(name, (&registry.Edit{Prefix: new("{name}")}).Complete(exportsOf("a.>=A")))
				s.Must("invite "+name, err)
			}
			var steps []map[string]registry.Rights
			for range 60 {
				req, before, events := randomChange(s.Rand, names), p.rights(names), p.events()
				req.DryRun, req.Yes = true, true
				tried, dryErr := p.try(req)
				if !reflect.DeepEqual(p.rights(names), before) || p.events() != events {
					s.T.Fatalf("the dry run of %+v has written", req)
				}
				req.DryRun = false
				results, err := p.try(req)
				if a, b := fmt.Sprint(withoutTimes(tried), dryErr), fmt.Sprint(withoutTimes(results), err); a != b {
					s.T.Fatalf("the dry run says %s, and the change %s", a, b)
				}
				after := p.rights(names)
				for _, r := range results {
					checkEnded(s.T, req, r, before[r.Name], after[r.Name])
				}
				if !reflect.DeepEqual(before, after) {
					steps = append(steps, before)
				}
				file := p.shown()
				if d := p.fleet(planning.FleetDiffCommand, file); d.Unchanged != len(names) || d.Regroups {
					s.T.Fatalf("the diff of\n%s is %+v", fleetfile.Format(file.Groups, 0), d)
				}
				if s.Rand.IntN(8) == 0 && p.fleet(planning.FleetApplyCommand, file).Regroups {
					steps = append(steps, after)
				}
			}
			if len(steps) < 20 {
				s.T.Errorf("only %d changes were accepted", len(steps))
			}
			for _, want := range slices.Backward(steps) {
				if p.undo(); !reflect.DeepEqual(p.rights(names), want) {
					s.T.Fatalf("after an undo the rights are %+v, want %+v", p.rights(names), want)
				}
			}
			wantAlarms(s, "", p.hub)
		})
	}
}

// runShop runs a script on a single hub and on a cluster. One shop exports to SALES, which has a sink.
func runShop(t *testing.T, script func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, files archive)) {
	for _, nodes := range [][]string{{"a"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) {
				files := newArchive(s)
				hubs, shop := s.Hubs(files.settings("1s"), nodes...), s.Edge("", "leeds")
				time.Sleep(10 * time.Second)
				token, err := hubs[0].Invite(shop.Name, exportsOf("pos.>=SALES"))
				s.Must("invite", err)
				s.Must("join", shop.Join(token))
				wantAlarms(s, "", hubs...)
				script(planner{s, hubs[len(hubs)-1]}, hubs, shop, files)
			})
		})
	}
}

// Each acknowledged sale is a row, or the check fails.
// A command's harm needs --yes, and then raises no alarm. One that shows later lasts until it is fixed.
func TestHarms(t *testing.T) {
	runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, files archive) {
		want := func(codes string) {
			p.T.Helper()
			wantAlarms(p.Site, codes, hubs...)
		}
		before := p.rights([]string{"leeds"})
		for _, harm := range []string{"pos.>=SALE", "pos.sale=SALES"} {
			_, err := p.try(planning.SetRequest{Pattern: "*", Force: true, Edit: registry.Edit{Entries: exportsOf(harm)}})
			wantError(p.T, err, "add --yes")
			if !reflect.DeepEqual(p.rights([]string{"leeds"}), before) {
				p.T.Errorf("the refused %s has changed the plan", harm)
			}
			p.export(harm)
			want("")
			p.undo()
		}
		_, err := p.hub.Invite("york", exportsOf("pos.>=SALE"))
		wantError(p.T, err, "add --yes")

		till, err := p.Connect(shop).JetStream()
		p.Must("open JetStream", err)
		p.export("iotgateway=KEP")
		time.Sleep(30 * time.Second)
		want("export_stream_missing")
		_, err = till.AddStream(&nats.StreamConfig{Name: "iotgateway"})
		p.Must("create the stream", err)
		want("")

		for _, step := range [][2]string{{"", "export_unread"}, {files.settings("2s"), ""}, {"", "export_unread"}} {
			for _, m := range hubs {
				reconfigure(p.Site, m, step[0])
			}
			want(step[1])
		}
		p.Must("acknowledge", p.hub.Ack(""))
		want("")
	})
}

func TestNewPrefixHidesMessagesFromAFilter(t *testing.T) {
	runShop(t, func(p planner, hubs []*scenario.Machine, _ *scenario.Machine, _ archive) {
		office, err := p.Connect(p.hub).JetStream()
		p.Must("open JetStream", err)
		billing := &nats.ConsumerConfig{Durable: "billing", AckPolicy: nats.AckExplicitPolicy, FilterSubject: "*.pos.sale"}
		_, err = office.AddConsumer("SALES", billing)
		p.Must("add a reader", err)
		hides := func(prefix string) bool {
			results, err := p.try(planning.SetRequest{Pattern: "*", Yes: true, Edit: registry.Edit{Prefix: &prefix, Entries: exportsOf("pos.>=SALES")}})
			p.Must("set the prefix", err)
			return slices.ContainsFunc(results[0].RiskyChanges, func(h registry.RiskyChange) bool { return h.Code == health.ExportFiltered })
		}
		if got := fmt.Sprint(hides("leeds"), hides("shop7"), hides("")); got != "false false true" {
			p.T.Errorf("which prefixes hide the sales: %s", got)
		}
		wantAlarms(p.Site, "", hubs...)
	})
}

func TestRevokedShopNeedsNoSecondApply(t *testing.T) {
	runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, _ archive) {
		file := p.shown()
		p.fleet(planning.FleetApplyCommand, file)
		shop.Stop()
		p.Must("revoke", p.hub.Do(upkeep.RevokeCommand, shop.Name, &upkeep.Revocation{}))
		wantAlarms(p.Site, "export_lost", hubs...)
		p.Must("acknowledge the gap", p.hub.AckEdges(shop.Name, ""))
		file.Groups[0].Exports[0].Keep = "7d"
		p.fleet(planning.FleetApplyCommand, file)
		wantAlarms(p.Site, "", hubs...)
		token, err := p.hub.Replace(shop.Name)
		p.Must("replace", err)
		p.Must("join", p.Edge("", "spare").Join(token))
		wantAlarms(p.Site, "", hubs...)
		var view planning.PlanView
		p.Must("show the plan", p.hub.Do(planning.PlanCommand, shop.Name, &view))
		if view.Skipped || view.Exports[0].Keep != "7d" {
			p.T.Errorf("the new computer has %+v", view)
		}
	})
}

func TestClosedShop(t *testing.T) {
	runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, _ archive) {
		profile := func(command string, req upkeep.ProfileRequest) {
			req.Pattern = shop.Name
			p.Must(command, p.hub.Do(command, req, &[]upkeep.ProfileResult{}))
		}
		profile(upkeep.LabelCommand, upkeep.ProfileRequest{Label: "Leeds North"})
		_, err := p.try(planning.SetRequest{Pattern: "*", Expect: &plan.Expect{Within: time.Hour, Days: "Tue-Thu"}}) // simulated time begins on a Saturday
		p.Must("expect", err)
		shop.Stop()
		wantAlarms(p.Site, "", hubs...)
		cutPower(hubs[0])
		wantAlarms(p.Site, "", hubs...)
		if r, err := p.hub.Edges(); err != nil || r.Edges[0].State != fleet.Closed || r.Edges[0].Title() != "leeds (Leeds North)" {
			p.T.Errorf("%+v, %v", r.Edges, err)
		}

		shop.Start()
		wantAlarms(p.Site, "", hubs...)
		shop.PowerCut()
		time.Sleep(time.Minute)
		wantAlarms(p.Site, "link_down", hubs...)
		profile(upkeep.PauseCommand, upkeep.ProfileRequest{Until: time.Now().Add(45 * time.Second)})
		wantAlarms(p.Site, "", hubs...)
		wantAlarms(p.Site, "link_down", hubs...)
		profile(upkeep.PauseCommand, upkeep.ProfileRequest{})
		wantAlarms(p.Site, "", hubs...)
		profile(upkeep.ResumeCommand, upkeep.ProfileRequest{})
		wantAlarms(p.Site, "link_down", hubs...)
	})
}

// The allocated bytes stand for the cost, because they do not depend on the machine.
func TestFleetCostGrowsLinearly(t *testing.T) {
	costs := map[string][]uint64{}
	for _, n := range []int{200, 2000} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			p := planner{s, s.Hubs("", "hub")[0]}
			req := planning.InviteRequest{Name: "shop", Count: n, Valid: time.Hour, Rights: (&registry.Edit{Prefix: new("s-{n}")}).Complete(exportsOf("pos.>=SALES"))}
			s.Must("invite", p.hub.Do(req.Command(), req, &planning.InviteResponse{}))
			file := p.shown()
			file.Groups[0].Exports[0].Keep, file.Groups[0].Live = "7d", []plan.Live{{Down: "cmd.>", Prefix: "{name}"}}
			for _, command := range []string{planning.FleetDiffCommand, planning.FleetApplyCommand, planning.FleetUndoCommand} {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				r := p.fleet(command, file)
				runtime.ReadMemStats(&after)
				costs[command] = append(costs[command], after.TotalAlloc-before.TotalAlloc)
				if len(r.Changes) != 1 || len(r.Changes[0].Edges) != n {
					s.T.Errorf("%s has %d kinds of changes for %d equal edges", command, len(r.Changes), n)
				}
			}
		})
	}
	for command, cost := range costs {
		if t.Log(command, cost); cost[1] > 15*cost[0] {
			t.Errorf("%s allocates %d bytes for 200 edges, and %d for 2,000", command, cost[0], cost[1])
		}
	}
}

// The hub cannot count what a computer has taken without a link.
func TestReplacingAnUnlinkedComputerWarns(t *testing.T) {
	runShop(t, func(p planner, _ []*scenario.Machine, shop *scenario.Machine, _ archive) {
		shop.PowerCut()
		time.Sleep(2 * time.Minute)
		req, got := planning.InviteRequest{Name: shop.Name, Replace: true, Valid: time.Hour}, planning.InviteResponse{}
		p.Must("replace", p.hub.Do(req.Command(), req, &got))
		if !strings.Contains(fmt.Sprint(got.Warnings), "is only on its disk") {
			p.T.Errorf("the warnings are %q", got.Warnings)
		}
	})
}
