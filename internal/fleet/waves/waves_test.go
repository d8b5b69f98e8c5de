package waves

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
)

var start = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

func order(id, version string) Order {
	return Order{ID: id, Pattern: "*", Signed: release.Signed{Text: []byte(version)}, Manifest: release.Manifest{Version: version, Trial: release.DefaultTrial}}
}

func started() *Rollout {
	r := &Rollout{}
	return r.Apply(r.Start(order("1", "2.0.0")))
}

// edge returns an edge in that state. The first letter of its name is its platform.
func edge(name string, state fleet.UpgradeState, orderID string) Edge {
	e := Edge{name, name, fleet.Upgrade{State: state, Platform: name[:1], Running: "1.0.0", Order: orderID, Version: "2.0.0"}}
	if state == fleet.UpgradeTrying || state == fleet.UpgradeDone {
		e.Running = e.Version
	}
	return e
}

func admitAll(string) bool { return true }

// In a script, "go E" and "no E" ask for a turn, and expect that answer. A state with an edge is its
// report. "succeed" lets 19 edges of platform a succeed. "running" and "stopped" check the rollout.
func TestDecisions(t *testing.T) {
	for name, script := range map[string]string{
		"waves double":                  "go a1, no a2, done a1, go a2, no a3, done a2, go a3, go a4, no a5",
		"each platform begins with one": "succeed, go b1, no b2, go a1",
		"the first failure stops":       "go a1, failed a1, stopped, no a2, no b1",
		"one in twenty may fail":        "succeed, go a1, failed a1, failed a1, running, no a1, go a2, failed a2, stopped",
		"a bad platform stops":          "succeed, go b1, failed b1, stopped",
		"resuming forgives":             "go a1, failed a1, resume, failed a1, running, no a1, go a2, failed a2, stopped",
		"a lost go is repeated":         "go a1, ready a1, no a2, go a1",
		"but not after a pause":         "go a1, pause, no a1, ready a1, hour, resume, go a2, done a2, go a1",
		"a turn is given back":          "go a1, waiting a1, hour, running, go a2, refused a2, go a1",
		"no result is a failure":        "go a1, trying a1, hour, stopped, trying a1, resume, no a1, go a2",
		"a late success counts":         "go a1, done a1, go a2, hour, done a2, stopped, resume, go a3, go a4",
		"a late edge never began":       "go a1, hour, ready a1, resume, go a1",
		"repeating retries":             "succeed, go b1, failed b1, repeat, failed b1, running, go b1, go a1, go a2",
		"repeating keeps a trial":       "go a1, repeat, trying a1, no a2, failed a1, stopped",
		"another release starts afresh": "succeed, go a1, replace, failed a1, running, go a2, no a3",
		"a replaced trial bars nobody":  "go a1, go b1, replace, go a2, failed a1, waiting a2, hour, running, go a1, ready b1, go b1",
		"a restored hub learns":         "trying a1, no a2, failed b1, stopped",
		"a restored edge goes again":    "go a1, done a1, idle a1, go a1, no a2",
		"a success can be taken back":   "go a1, done a1, go a2, failed a1, stopped, resume, no a1",
		"a success counts once":         "done a1, trying a1, done a1, go a2, no a3",
	} {
		t.Run(name, func(t *testing.T) {
			r, now, has := started(), start, map[string]string{}
			for i, step := range strings.Split(script, ", ") {
				var c Change
				ok := true
				switch verb, who, _ := strings.Cut(step, " "); verb {
				case "go", "no":
					has[who] = r.ID
					c = r.Grant(edge(who, fleet.UpgradeReady, r.ID), now)
					ok = c.Empty() == (verb == "no")
				case "running", "stopped":
					ok = r.Progress(nil).State == fleet.RolloutState(verb)
				case "succeed":
					for n := range resultsPerFailure - 1 {
						r = r.Apply(r.Observe(edge(fmt.Sprint("a-", n), fleet.UpgradeDone, r.ID), now))
					}
				case "hour":
					now = now.Add(time.Hour)
					c, _ = r.Expire(now, admitAll)
				case "pause":
					c = r.Pause()
				case "resume":
					c = r.Resume()
				case "repeat":
					c = r.Start(order("2", "2.0.0"))
				case "replace":
					c = r.Start(order("2", "3.0.0"))
				default:
					if has[who] == "" {
						has[who] = r.ID
					}
					e := edge(who, fleet.UpgradeState(verb), has[who])
					c = r.Observe(e, now)
					ok = r.Apply(c).Observe(e, now).Empty() // otherwise the driver would never rest
				}
				if !ok {
					t.Fatalf("step %d, %q: %+v", i+1, step, r.trials)
				}
				r = r.Apply(c)
			}
		})
	}
}

// Of 400 edges a tenth are offline at any time. From the hundredth trial on, some crash or vanish.
func TestFourHundredEdges(t *testing.T) {
	for _, c := range []struct {
		every int // one trial in so many goes wrong
		state fleet.RolloutState
		most  int // failures
	}{{1000, fleet.RolloutDone, 0}, {40, fleet.RolloutIncomplete, 8}, {1, fleet.RolloutStopped, 6 + MaxTrials}} {
		p, took := simulate(t, 400, func(trial int) bool { return trial >= 100 && trial%c.every == 0 })
		t.Logf("%s after %v", p.Summary(), took)
		if p.State != c.state || p.Failed > c.most || took > 4*time.Hour || c.most == 0 && took > 150*time.Minute {
			t.Errorf("want %s, with at most %d failures", c.state, c.most)
		}
	}
}

// simulate runs a rollout until no trial runs or will begin.
func simulate(t *testing.T, n int, bad func(trial int) bool) (*fleet.Rollout, time.Duration) {
	r, random := started(), rand.New(rand.NewPCG(1, 2))
	edges, seen, ends, numbers := make([]Edge, n), make([]*fleet.Edge, n), make([]time.Time, n), make([]int, n)
	for i := range edges {
		edges[i] = edge(fmt.Sprint("a", i), fleet.UpgradeReady, r.ID)
		seen[i] = &fleet.Edge{Name: edges[i].Name, ID: edges[i].Key, Upgrade: &edges[i].Upgrade}
	}
	for now, begun := start, 0; ; now = now.Add(15 * time.Second) {
		for _, i := range random.Perm(n)[n/10:] {
			switch e := &edges[i]; {
			case r.MayGo(*e):
				r = r.Apply(r.Grant(*e, now))
				begun++
				*e, ends[i], numbers[i] = edge(e.Name, fleet.UpgradeTrying, r.ID), now.Add(r.Manifest.Trial+5*time.Second), begun
			case e.State != fleet.UpgradeTrying || now.Before(ends[i]):
			case !bad(numbers[i]):
				*e = edge(e.Name, fleet.UpgradeDone, r.ID)
			case i%3 > 0: // the others never report
				*e = edge(e.Name, fleet.UpgradeFailed, r.ID)
			}
			r = r.Apply(r.Observe(edges[i], now))
		}
		expired, next := r.Expire(now, admitAll)
		r = r.Apply(expired)
		if n := r.tallies["a"]; n.trying > min(max(n.done, 1), MaxTrials) || now.Sub(start) > 24*time.Hour {
			t.Fatalf("at %v: %+v", now, n)
		}
		if next.IsZero() && (begun == n || r.Halt != "") {
			return r.Progress(seen), now.Sub(start)
		}
	}
}

func TestProgress(t *testing.T) {
	status := func(state fleet.UpgradeState, orderID string) *fleet.Upgrade {
		return &fleet.Upgrade{State: state, Order: orderID, Running: "1.0.0", Reason: "why"}
	}
	for want, e := range map[string]fleet.Edge{
		"waiting it has never linked":    {},
		"off it needs":                   {Version: "0.1.0-dev"},
		"done":                           {Version: "2.0.0"},
		"refused it runs a higher":       {Version: "2.0.1"},
		"not_possible why":               {Upgrade: status(fleet.UpgradeImpossible, "")},
		"refused why":                    {Upgrade: status(fleet.UpgradeRefused, "1")},
		"waiting it is offline":          {Upgrade: status(fleet.UpgradeRefused, "0")},
		"waiting it is in the trial of ": {Online: true, Upgrade: status(fleet.UpgradeTrying, "0")},
		"waiting why":                    {Online: true, Upgrade: status("a later state", "1")},
		"ready":                          {Online: true, Upgrade: status(fleet.UpgradeReady, "1")},
		"failed":                         {Upgrade: &fleet.Upgrade{State: fleet.UpgradeFailed, Running: "2.0.0", Version: "2.0.0"}},
	} {
		got := started().Progress([]*fleet.Edge{&e}).Edges[0]
		if !strings.HasPrefix(string(got.State)+" "+got.Reason, want) {
			t.Errorf("%+v, want %s", got, want)
		}
	}
}

func TestReplacedTrialGetsItsResult(t *testing.T) {
	for _, result := range []fleet.UpgradeState{fleet.UpgradeDone, fleet.UpgradeFailed} {
		r := started()
		r = r.Apply(r.Grant(edge("a1", fleet.UpgradeReady, "1"), start))
		r = r.Apply(r.Start(order("2", "3.0.0")))
		if got := r.Observe(edge("a1", result, "1"), start).Trials["a1"]; got == nil || got.State != result || got.To != "2.0.0" {
			t.Errorf("%+v, want %s", got, result)
		}
	}
}

func TestSameVersionOtherProgram(t *testing.T) {
	r := started()
	r.Manifest.Programs = []release.Program{{Platform: "a", UnpackedHash: "mended"}}
	for program, want := range map[string]fleet.UpgradeState{"mended": fleet.UpgradeDone, "first": fleet.UpgradeRefused, "": fleet.UpgradeDone} {
		st := edge("a1", fleet.UpgradeDone, "0").Upgrade
		st.Program = program
		if got, _ := r.stateOf(&fleet.Edge{Upgrade: &st}); got != want {
			t.Errorf("%q: %s", program, got)
		}
	}
}

func TestOfflineTrialIsNamed(t *testing.T) {
	r := started()
	r = r.Apply(r.Grant(edge("a1", fleet.UpgradeReady, "1"), start))
	for online, want := range map[bool]string{true: "", false: "it is offline, and keeps its turn until 2026-03-01 00:45 UTC"} {
		if state, got := r.stateOf(&fleet.Edge{ID: "a1", Online: online}); state != fleet.UpgradeTrying || got != want {
			t.Errorf("%s: %q, want %q", state, got, want)
		}
	}
}

func TestRolloutThatReachesNoEdge(t *testing.T) {
	refuses := &fleet.Edge{Upgrade: new(edge("a1", fleet.UpgradeRefused, "1").Upgrade)}
	for _, c := range []struct {
		other   *fleet.Edge
		trouble bool
	}{{refuses, true}, {&fleet.Edge{Version: "2.0.0"}, false}, {&fleet.Edge{}, false}} {
		if p := started().Progress([]*fleet.Edge{refuses, c.other}); (p.Trouble != "") != c.trouble {
			t.Errorf("%s: %q", p.Summary(), p.Trouble)
		}
	}
}

func TestPackageIsNoResult(t *testing.T) {
	for _, version := range []string{"2.0.0", "2.0.1"} {
		r := started()
		r = r.Apply(r.Grant(edge("a1", fleet.UpgradeReady, "1"), start))
		e := edge("a1", fleet.UpgradeIdle, "")
		e.Running = version
		if got := r.Observe(e, start).Trials["a1"]; got == nil || got.State != fleet.UpgradeWaiting {
			t.Errorf("package %s: %+v", version, got)
		}
	}
}

func TestSuccessOutlastsItsEdge(t *testing.T) {
	r := started()
	r = r.Apply(r.Observe(edge("a1", fleet.UpgradeDone, "1"), start))
	for version, want := range map[string]fleet.RolloutState{"3.0.0": fleet.RolloutDone, "1.0.0": fleet.RolloutIncomplete} {
		if p := r.Progress([]*fleet.Edge{{Name: "a1", ID: "new", Version: version}}); p.State != want || p.Trouble != "" {
			t.Errorf("new hardware with %s: %s, %q", version, p.Summary(), p.Trouble)
		}
	}
}

func TestSiteIsLeftOut(t *testing.T) {
	r := started()
	r.Pattern = "*"
	p := r.Progress([]*fleet.Edge{{Name: "new", Site: true}, {Name: "plant", Site: true, Online: true, Version: "0.0.1"}})
	p.DropDetails()
	if p.Unable != 2 || !strings.Contains(p.Edges[1].Reason, "install the hub's package") {
		t.Errorf("%+v", p)
	}
}
