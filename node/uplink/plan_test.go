package uplink

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simdisk"
	"petiole/node"
)

// plannedEdge is an edge that has joined a hub but is not connected to one. The test takes the
// hub's place, and hands the edge its plans (settings) directly.
type plannedEdge struct {
	*Uplink
	t       *testing.T
	store   joinedStore
	disk    *simdisk.Disk
	own     string // the edge's own configuration
	links   int    // how many times the link has been restarted
	linkErr error  // the result of each restart
}

var planToken = &invite.Token{URLs: []string{"quic://hub:1"}, Pins: []string{"sha256:" + strings.Repeat("0", 64)}}

// planAt returns the JSON of a plan that was last changed in the given year. The plan has the
// export that the edge got when it joined, and the further JSON fields in more.
func planAt(year int, more string) string {
	return fmt.Sprintf(`{"changed":"%d-01-01T00:00:00Z","exports":[{"subjects":["pos.>"],"to":"SALES","keep":"168h"}]%s}`, year, more)
}

// joinWithoutPlans writes joined.conf in the format of a release that has no plans.
func (e *plannedEdge) joinWithoutPlans() {
	w := &invite.Welcome{Name: "shop", Exports: []invite.Export{{Subjects: []string{"pos.>"}, To: "SALES", Keep: "168h"}}}
	e.write(config.JoinedFile, string(w.Config(planToken)))
}

// newPlannedEdge returns an edge that has joined a hub and got a plan dated 2020. If upgraded is
// true, the edge has instead joined with a release that has no plans. own is the edge's own
// configuration.
func newPlannedEdge(t *testing.T, own string, upgraded bool) *plannedEdge {
	disk := simdisk.New(t.TempDir(), 1, 1)
	t.Cleanup(disk.Close)
	e := &plannedEdge{t: t, store: joinedStore{dir: disk.Dir, disk: disk}, disk: disk, own: own}
	e.check(disk.MkdirAll(disk.Dir))
	if e.joinWithoutPlans(); !upgraded {
		e.check(e.store.writeChoices(config.Choices{Plan: plan.Accept}))
		e.check(e.store.saveJoin(&invite.Welcome{Name: "shop", Plan: planAt(2020, "")}, planToken, plan.Local{}))
	}
	hooks := func(n *node.Node) node.Hooks {
		e.Uplink = New(n)
		return node.Hooks{Stop: e.plans.stopRetry, StartLink: func() (*node.Link, error) { e.links++; return nil, e.linkErr }}
	}
	cfg := config.Default()
	cfg.NoListen = true
	n, err := node.Start(node.Program{Machine: node.Machine{Disk: disk}, Hooks: hooks}, cfg, slog.New(slog.DiscardHandler))
	e.check(err)
	t.Cleanup(func() { e.check(n.Stop()) })
	e.links = 0
	e.restart()
	return e
}

func (e *plannedEdge) check(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func (e *plannedEdge) write(name, text string) {
	e.check(os.WriteFile(e.store.path(name), []byte(text), 0o600))
}

// restart reads the configuration and the store, as a start does.
func (e *plannedEdge) restart() *config.Config {
	e.write("edge.conf", fmt.Sprintf("jetstream { store_dir: %q }\n%s", filepath.ToSlash(e.store.dir), e.own))
	c, err := config.Load(e.store.path("edge.conf"), config.Edge)
	e.check(err)
	AddJoinedHub(c)
	e.node.SetConfigLocked(c)
	return c
}

func (e *plannedEdge) send(data string) (st plan.Status) {
	e.plans.offer.Store(&planOffer{[]byte(data), e.node.Config().Uplink})
	e.check(e.node.Reconfigure(func() error {
		st = e.settlePlan("")
		return nil
	}))
	return st
}

// running describes the exports and live entries that the edge runs with.
func (e *plannedEdge) running() string {
	var parts []string
	for _, x := range e.node.Config().Exports {
		parts = append(parts, x.Account+":"+x.Stream+strings.Join(x.Subjects, ",")+"="+x.To)
	}
	for _, l := range e.node.Config().LinkSettings().Live {
		parts = append(parts, l.String())
	}
	return strings.Join(parts, " ")
}

func TestPlan(t *testing.T) {
	const alarm, joined = `,"live":[{"up":"alarm.>"}]`, ":pos.>=SALES"
	export := func(x string) string { return `{"changed":"2021-01-01T00:00:00Z","exports":[` + x + `]}` }
	for name, c := range map[string]struct {
		own, plan string
		upgraded  bool

		state          plan.State
		running        string
		refused, links int
	}{
		"a live entry":    {plan: planAt(2021, alarm), state: plan.Applied, running: joined + " up alarm.>"},
		"another export":  {plan: export(`{"stream":"A","to":"B"}`), state: plan.Applied, running: ":A=B", links: 1},
		"older":           {plan: planAt(2019, alarm), state: plan.Refused, running: joined},
		"older but equal": {plan: planAt(2019, ""), state: plan.Applied, running: joined},
		"ask":             {own: "link { plan: ask }", plan: planAt(2021, alarm), state: plan.Pending, running: joined},
		"deny":            {own: `link { deny: "*.x" }`, plan: planAt(2021, alarm+`,"manage":true`), state: plan.Applied, refused: 3},
		"own export": {
			own: "exports: [{ stream: A, to: MINE }]", plan: export(`{"stream":"A","to":"B"}`), state: plan.Applied, running: ":A=MINE", refused: 1, links: 1,
		},
		"own account": {
			own: "accounts { SHOP { jetstream: enabled } }\nlink { account: SHOP }", plan: planAt(2021, ""), state: plan.Applied, running: "SHOP" + joined,
		},

		"upgraded, the same":   {upgraded: true, plan: planAt(2021, ""), state: plan.Applied, running: joined},
		"upgraded, more":       {upgraded: true, plan: planAt(2021, alarm), state: plan.Pending, running: joined},
		"upgraded, an export":  {upgraded: true, plan: export(`{"stream":"A","to":"B"}`), state: plan.Pending, running: joined},
		"upgraded, and agreed": {upgraded: true, own: "link { plan: accept }", plan: planAt(2021, alarm), state: plan.Applied, running: joined + " up alarm.>"},

		"sets link":         {plan: planAt(2021, `,"link":{"plan":"accept","deny":[]}`), state: plan.TooNew, running: joined},
		"sets an account":   {plan: export(`{"stream":"A","to":"B","account":"SYS"}`), state: plan.TooNew, running: joined},
		"a line break":      {plan: export(`{"stream":"A","to":"B","keep":"1d\"}]\nhub: {"}`), state: plan.Refused, running: joined},
		"captures the API":  {plan: export(`{"subjects":["$JS.>"],"to":"B"}`), state: plan.Refused, running: joined},
		"no JSON":           {plan: "include x.conf", state: plan.Refused, running: joined},
		"quotes, variables": {plan: export(`{"stream":"A\",account:\"X","to":"$HOME"}`), state: plan.Applied, running: `:A",account:"X=$HOME`, links: 1},
	} {
		t.Run(name, func(t *testing.T) {
			e := newPlannedEdge(t, c.own, c.upgraded)
			st := e.send(c.plan)
			if st.State != c.state || st.ID != plan.HashOf([]byte(c.plan)) || len(st.Refused) != c.refused || e.running() != c.running || e.links != c.links {
				t.Errorf("%+v; runs %q after %d starts of the link", st, e.running(), e.links)
			}
			if e.restart(); e.running() != c.running {
				t.Errorf("after a restart it runs %q", e.running())
			}
		})
	}
}

// A plan that a full disk cannot save already withdraws rights, and removes and filters imports. It adds nothing.
func TestPlanOnFullDisk(t *testing.T) {
	e := newPlannedEdge(t, "", false)
	e.send(planAt(2021, `,"imports":[{"stream":"A"},{"stream":"B"}],"manage":true`))
	var imports []plan.Import
	var manage bool
	defer e.followSettings(func(s *plan.Settings) { imports, manage = s.Imports, s.Manage })()
	next := planAt(2022, `,"imports":[{"stream":"B","filter":"b.x"},{"stream":"C"}]`)
	want := []plan.Import{{Stream: "B", Filter: "b.x"}, {Stream: "C"}}

	e.disk.Fill()
	if st := e.send(next); st.State != plan.Refused || st.Reason != planUnsaved || !reflect.DeepEqual(imports, want[:1]) || manage {
		t.Errorf("on a full disk: %+v, with the imports %+v and manage %t", st, imports, manage)
	}
	e.disk.MakeRoom()
	if st := e.send(next); st.State != plan.Applied || !reflect.DeepEqual(imports, want) {
		t.Errorf("with room: %+v, with the imports %+v", st, imports)
	}
}

func TestAcceptPlan(t *testing.T) {
	e := newPlannedEdge(t, "", true)
	accept := func(id string) (*PlanReport, error) {
		request, _ := json.Marshal(id)
		return e.planCommand(AcceptPlanCommand, request)
	}
	seen := e.send(planAt(2021, `,"hub_api":true`))
	changed := e.send(planAt(2022, `,"manage":true`))
	if _, err := accept(seen.ID); err == nil || e.node.Config().LinkSettings().Manage {
		t.Fatalf("accepting one plan has applied another: %v", err)
	}
	if r, err := accept(changed.ID); err != nil || r.Created == "" || !e.node.Config().LinkSettings().Manage {
		t.Fatalf("%+v, %v", r, err)
	}
	if st := e.send(planAt(2023, "")); st.State != plan.Applied {
		t.Errorf("the next plan: %+v", st)
	}

	// If the edge's owner has chosen to be asked about each plan, accepting one plan does not make
	// the edge accept later ones.
	e.check(e.store.writeChoices(config.Choices{Plan: plan.Ask}))
	e.restart()
	_, err := accept(e.send(planAt(2024, `,"manage":true`)).ID)
	if st := e.send(planAt(2025, "")); err != nil || st.State != plan.Pending {
		t.Errorf("%+v, %v", st, err)
	}
}

func TestPlanFiles(t *testing.T) {
	const data = `{"changed":"2021-01-01T00:00:00Z","exports":[{"subjects":["hr.>"],"to":"HR"},{"subjects":["a.>"],"to":"A","outbox":true,"priority":"high"}],"live":[{"up":"b"}]}`
	e := newPlannedEdge(t, `link { deny: "hr.>" }`, false)
	e.send(data)
	text, err := os.ReadFile(e.store.path(config.JoinedFile))
	e.check(err)
	if _, exports, err := config.Joined("", text); err != nil || len(exports) != 1 || exports[0].To != "A" || !exports[0].Outbox || exports[0].Priority != plan.High {
		t.Errorf("without plan.conf the edge would export %+v, %v", exports, err)
	}

	e.write(config.PlanFile, "{")
	running := e.node.Config()
	damaged := e.restart()
	e.node.SetConfigLocked(running)
	if _, err := e.node.Reload(damaged); err == nil || !strings.Contains(err.Error(), config.PlanFile) {
		t.Errorf("a reload with a damaged plan: %v", err)
	}
	if c := e.restart(); !c.PlanUnknown() || len(c.Warnings) != 1 || e.running() != ":a.>=A" {
		t.Errorf("with a damaged plan it runs %q, and warns %v", e.running(), c.Warnings)
	}
	if e.send(data); e.node.Config().PlanUnknown() || e.running() != ":a.>=A up b" {
		t.Errorf("after the hub has sent the plan again it runs %q", e.running())
	}

	e.joinWithoutPlans()
	if e.restart(); e.running() != ":pos.>=SALES" {
		t.Errorf("after a join by an older version it runs %q", e.running())
	}

	e.write(config.LinkFile, "link { deny: [")
	if c := e.restart(); c.Uplink != nil || !strings.Contains(c.HubUnknown, config.LinkFile) {
		t.Errorf("with unreadable choices the edge links to %+v", c.Uplink)
	}
}

// A plan from the hub that cannot be applied is not left in the edge's store, where it would make
// the next start fail.
func TestPlanIsTakenBack(t *testing.T) {
	e := newPlannedEdge(t, "", false)
	e.linkErr = os.ErrInvalid
	st := e.send(`{"changed":"2021-01-01T00:00:00Z"}`)
	before := e.running()
	if e.restart(); st.State != plan.Refused || before != ":pos.>=SALES" || e.running() != before {
		t.Errorf("%+v; runs %q, and after a restart %q", st, before, e.running())
	}
}

// An edge whose link.conf has denied subjects has no link without that file.
func TestLostChoices(t *testing.T) {
	for _, deny := range [][]string{{"hr.>"}, nil} {
		e := newPlannedEdge(t, "", false)
		e.check(e.store.writeChoices(config.Choices{Plan: plan.Accept, Deny: deny}))
		e.restart()
		e.send(planAt(2021, `,"live":[{"up":"hr.>"}]`))
		e.check(os.Remove(e.store.path(config.LinkFile)))
		if c := e.restart(); strings.Contains(c.HubUnknown, config.LinkFile) != (deny != nil) || (c.Uplink == nil) != (deny != nil) {
			t.Errorf("after the denial of %q it runs %q, and says %q", deny, e.running(), c.HubUnknown)
		}
	}
}

func TestReportNamesThePlanShownBefore(t *testing.T) {
	e := newPlannedEdge(t, "", true)
	shown := ""
	for year := 2021; year < 2024; year++ {
		st := e.send(planAt(year, `,"manage":true`))
		if r, err := e.planCommand(PlanCommand, nil); err != nil || r.Shown != shown {
			t.Errorf("%+v, %v; want %q", r, err, shown)
		}
		shown = st.ID
	}
}

func TestDenialsThatDenyNothing(t *testing.T) {
	e := newPlannedEdge(t, `link { deny: ["shop.hr.>", "KV_HR", "hr.x"] }`, false)
	e.send(planAt(2021, `,"live":[{"up":"a","prefix":"shop"}]`))
	if got := fmt.Sprint(e.restart().Warnings); !strings.Contains(got, `deny "hr.>"`) || !strings.Contains(got, `deny "$KV.HR.>"`) {
		t.Errorf("the warnings are %s", got)
	}
}

func TestPlannedLinger(t *testing.T) {
	for own, want := range map[string]struct {
		with, without time.Duration // the plan's linger
		links         int
	}{
		``:                      {time.Second, 0, 2},
		`link { linger: "0s" }`: {},
		`link { linger: 0 }`:    {},
		`link { linger: "1m" }`: {time.Minute, time.Minute, 0},

		// A file for 0.6 may have these variables.
		`linger: "30s", link { keepalive: $linger }`: {time.Second, 0, 2},
		`link { linger: "30s", keepalive: $linger }`: {time.Second, 0, 2},
		`linger: "1m", link { linger: $linger }`:     {time.Minute, time.Minute, 0},
	} {
		e := newPlannedEdge(t, own, false)
		send := func(data string, state plan.State, linger time.Duration) {
			st := e.send(data)
			overruled := strings.Contains(data, `"1s"`) && linger != time.Second
			if got := e.node.Config().Link.Linger; st.State != state || (len(st.Refused) > 0) != overruled || got != linger || e.restart().Link.Linger != linger {
				t.Errorf("%s with %s: %+v, linger %v", own, data, st, got)
			}
		}
		send(planAt(2021, `,"linger":"1s"`), plan.Applied, want.with)
		send(planAt(2022, `,"linger":"61s"`), plan.Refused, want.with)
		send(planAt(2023, ""), plan.Applied, want.without)
		if e.links != want.links {
			t.Errorf("%s: %d starts of the link", own, e.links)
		}
	}
}
