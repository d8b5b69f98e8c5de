package registry

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/treap"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

func exports(texts ...string) (r Rights) {
	for _, text := range texts {
		x, _ := invite.ParseExport(text)
		r.Exports = append(r.Exports, x)
	}
	return r
}

func live(entries ...plan.Live) Rights { return Rights{Live: entries} }

func importing(text string) Rights {
	return Rights{Imports: []plan.Import{plan.ParseImport(text)}}
}

func describe(r Rights) []string { return append(r.Plan.Lines(), r.Lines()...) }

func TestEdit(t *testing.T) {
	const (
		sales  = "export pos.>,stock.>=SALES (prefix p, keep 7d)"
		stream = "export R=READINGS (prefix p)"
		down   = "down cmd.> (prefix p)"
	)
	for name, c := range map[string]struct {
		edit           Edit
		removed, added string // the expected lines of the rights' description that are removed and added, separated by "|"
		ended          int
		refusal        string
	}{
		"the edge's prefix":    {edit: Edit{Entries: live(plan.Live{Up: "a"}, plan.Live{Broadcast: "b"})}, added: "up a (prefix p)|broadcast b"},
		"no prefix":            {edit: Edit{Entries: live(plan.Live{Up: "a"}), Prefix: new("")}, added: "up a"},
		"placeholders":         {edit: Edit{Entries: live(plan.Live{Up: "a.{n}"}), Prefix: new("{name}")}, added: "up a.7 (prefix shop_7)"},
		"the same entry":       {edit: Edit{Entries: live(plan.Live{Down: "cmd.>"})}},
		"overlapping entry":    {edit: Edit{Entries: live(plan.Live{Down: "cmd.open"})}, removed: down, added: "down cmd.open (prefix p)"},
		"another filter":       {edit: Edit{Entries: importing("JOBS:{name}.>")}, removed: "import JOBS", added: "import JOBS:shop_7.>"},
		"one more subject":     {edit: Edit{Entries: exports("door.>=SALES")}, removed: sales, added: "export pos.>,stock.>,door.>=SALES (prefix p, keep 7d)"},
		"an option":            {edit: Edit{Entries: exports("pos.>=SALES"), Origin: new(true)}, removed: sales, added: "export pos.>,stock.>=SALES (prefix p, origin, keep 7d)"},
		"a live priority":      {edit: Edit{Entries: live(plan.Live{Down: "cmd.>"}), Priority: new(plan.High)}, removed: down, added: "down cmd.> (prefix p, priority high)"},
		"an export's priority": {edit: Edit{Entries: exports("R=READINGS"), Priority: new(plan.Low)}, removed: stream, added: "export R=READINGS (prefix p, priority low)"},
		"a narrower subject": {
			edit: Edit{Entries: exports("pos.1=SALES")}, removed: sales, added: "export stock.>,pos.1=SALES (prefix p, keep 7d)", ended: 1,
		},
		"a subject moves": {
			edit: Edit{Entries: exports("stock.>=STOCK")}, removed: sales, added: "export pos.>=SALES (prefix p, keep 7d)|export stock.>=STOCK (prefix p, keep 7d)|write STOCK",
		},
		"all subjects move": {
			edit: Edit{Entries: exports("pos.>,stock.>=NEW")}, removed: sales + "|write SALES", added: "export pos.>,stock.>=NEW (prefix p, keep 7d)|write NEW",
		},
		"a stream moves":    {edit: Edit{Entries: exports("R=OTHER")}, removed: stream + "|write READINGS", added: "export R=OTHER (prefix p)|write OTHER"},
		"remove a subject":  {edit: Edit{Entries: exports("pos.>=SALES"), Remove: true}, removed: sales, added: "export stock.>=SALES (prefix p, keep 7d)", ended: 1},
		"remove an export":  {edit: Edit{Entries: exports("stock.>,pos.>=SALES"), Remove: true}, removed: sales + "|write SALES", ended: 1},
		"remove a stream":   {edit: Edit{Entries: exports("R=READINGS"), Remove: true}, removed: stream + "|write READINGS", ended: 1},
		"remove live":       {edit: Edit{Entries: live(plan.Live{Down: "cmd.>"}), Remove: true}, removed: down},
		"remove other live": {edit: Edit{Entries: live(plan.Live{Up: "cmd.>"}), Remove: true}},
		"remove an import":  {edit: Edit{Entries: importing("JOBS"), Remove: true}, removed: "import JOBS"},
		"a needed right":    {edit: Edit{Entries: Rights{Streams: []string{"SALES"}}, Remove: true}},
		"a further right":   {edit: Edit{Entries: Rights{Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"x.{name}"}}}}}, added: "publish x.shop_7"},
		"own overlap":       {edit: Edit{Entries: live(plan.Live{Up: "a.>"}, plan.Live{Up: "a.b"})}, refusal: "overlaps"},
		"two prefixes":      {edit: Edit{Entries: exports("S=SALES"), Prefix: new("q")}, refusal: "the same prefix"},
		"import an export":  {edit: Edit{Entries: importing("R")}, refusal: "both imported and exported"},
	} {
		t.Run(name, func(t *testing.T) {
			// Rights that an older version has stored have no field for the default prefix. The
			// prefix appears only in their exports.
			var r Rights
			if err := json.Unmarshal([]byte(`{"streams":["SALES","READINGS"],"exports":[
				{"subjects":["pos.>","stock.>"],"to":"SALES","prefix":"p","keep":"7d"},{"stream":"R","to":"READINGS","prefix":"p"}]}`), &r); err != nil {
				t.Fatal(err)
			}
			r.Live, r.Imports = []plan.Live{{Down: "cmd.>", Prefix: "p"}}, []plan.Import{{Stream: "JOBS"}}
			before := describe(r)
			next, err := c.edit.Apply("shop 7", r)
			if !slices.Equal(before, describe(r)) {
				t.Errorf("the stored rights have changed to %q", describe(r))
			}
			if c.refusal != "" || err != nil {
				if refused(t, err, c.refusal); c.refusal == "" {
					t.Error(err)
				}
				return
			}
			only := func(these, others []string) string {
				return strings.Join(slices.DeleteFunc(slices.Clone(these), func(s string) bool { return slices.Contains(others, s) }), "|")
			}
			after := describe(next)
			if removed, added, ended := only(before, after), only(after, before), Ended(r.Exports, next.Exports); removed != c.removed || added != c.added || len(ended) != c.ended {
				t.Errorf("removed %q, added %q, ended %v", removed, added, ended)
			}
		})
	}
}

func TestOptionKeepsFilter(t *testing.T) {
	for want, edit := range map[string]Edit{
		"jobs.7.>": {Entries: importing("JOBS"), Priority: new(plan.Low)},
		"other":    {Entries: importing("JOBS:other"), Priority: new(plan.Low)},
		"":         {Entries: importing("JOBS")},
	} {
		if next, err := edit.Apply("shop", importing("JOBS:jobs.7.>")); err != nil || next.Imports[0].Filter != want {
			t.Errorf("%v, %v; want the filter %q", next.Imports, err, want)
		}
	}
}

func TestRuleMovesOnlyWithAllSubjects(t *testing.T) {
	r := exports("plant.>=TEMPS")
	r.Exports[0].Reduce = "every=1h"
	for given, want := range map[string]string{"plant.>=OTHER": "every=1h", "plant.alarm.>=ALARMS": ""} {
		if next, err := (&Edit{Entries: exports(given)}).Apply("shop", r); err != nil || len(next.Exports) != 1 || next.Exports[0].Reduce != want {
			t.Errorf("%s: %v, %v", given, next.Exports, err)
		}
	}
}

// Subjects that go to another stream keep the options on which their exports agree.
func TestRetargetKeepsOptions(t *testing.T) {
	r := exports("logs.>,trace.>=LOGS", "debug.>=DEBUG")
	r.Exports[0].Schedule, r.Exports[1].Schedule = "22:00-06:00", "22:00-06:00"
	r.Exports[0].Priority = plan.Low
	for given, want := range map[string]plan.Priority{"logs.>=NEW": plan.Low, "logs.>,debug.>=NEW": plan.Normal} {
		next, err := (&Edit{Entries: exports(given)}).Apply("shop", r)
		if x := first(next.Exports, func(x plan.Export) bool { return x.To == "NEW" }); err != nil || x.Priority != want || x.Schedule != "22:00-06:00" {
			t.Errorf("%s: %#v, %v", given, x, err)
		}
	}
}

func TestUnmatched(t *testing.T) {
	r := exports("pos.>,stock.>=SALES")
	r.Live, r.Extra.Read = []plan.Live{{Down: "cmd.>", Prefix: "p"}}, []plan.Import{plan.ParseImport("JOBS:jobs.>")}
	edit := Edit{Entries: exports("pos.>,typo=SALES"), Remove: true}
	edit.Entries.Live, edit.Entries.Extra.Read = []plan.Live{{Down: "p.cmd.>"}}, []plan.Import{{Stream: "JOBS"}}
	if got, want := edit.Unmatched("shop", r), []string{"down p.cmd.>", "export typo=SALES"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if next, err := edit.Apply("shop", r); err != nil || len(next.Extra.Read) > 0 || len(r.Extra.Read) != 1 {
		t.Errorf("from %v to %v, %v", r.Extra.Read, next.Extra.Read, err)
	}
}

func TestSucceed(t *testing.T) {
	r := Rights{
		Prefix: "p", Streams: []string{"SALES"},
		Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES", Prefix: "p", Origin: true, Keep: "7d"}},
		Live:    []plan.Live{{Down: "cmd.>", Prefix: "p"}, {Up: "alarm", Prefix: "north", Priority: plan.High}},
		Manage:  true,
	}
	renamed := exports("pos.>=SALES")
	renamed.Prefix, renamed.Exports[0].Prefix = "q", "q"
	for want, c := range map[string]struct {
		given   Rights
		options Edit
		kept    int
	}{
		"export pos.>,stock.>=SALES (prefix p, origin, keep 7d)": {given: exports("pos.>,stock.>=SALES")},
		"export log.>=LOGS (prefix p)":                           {given: exports("log.>=LOGS")},
		"export pos.>=SALES (prefix p, keep 7d)":                 {given: exports("pos.>=SALES"), options: Edit{Origin: new(false)}},
		"export pos.>=SALES (prefix q, origin, keep 7d)":         {given: renamed, kept: 1},
		"export pos.>=NEW (prefix p, origin, keep 7d)":           {given: exports("pos.>=NEW")},
		"up * (prefix north, priority high)":                     {given: live(plan.Live{Up: "*"})},
		"up alarm (prefix north, priority high)":                 {given: live(plan.Live{Up: "alarm"})},
	} {
		next := c.options.Succeed(r, c.given)
		if !slices.Contains(describe(next), want) || !next.Manage || len(c.options.Leftovers(&r, &next)) != c.kept {
			t.Errorf("%q lacks %q, or keeps %v", describe(next), want, c.options.Leftovers(&r, &next))
		}
	}
	if next := (&Edit{Manage: new(false)}).Succeed(r, Rights{}); next.Manage {
		t.Error("--manage=false has no effect")
	}
}

func TestSuccessorGetsNoMoreThanAnEdit(t *testing.T) {
	r, given := exports("pos.>=SALES"), exports("pos.>=NEW")
	r.Streams, r.Imports, given.Imports = []string{"SALES"}, importing("JOBS:jobs.7.>").Imports, importing("JOBS").Imports
	next := (&Edit{MaxBytes: new(plan.Volume)}).Succeed(r, given)
	if got, want := describe(next), []string{"export pos.>=NEW", "import JOBS:jobs.7.>", "write NEW"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestReadmit(t *testing.T) {
	r, given := exports("pos.>=SALES"), exports("pos.>=SALES")
	r.Account, r.Manage, r.Exports[0].Prefix, r.Exports[0].Origin = "B", true, "p", true
	given.Live = []plan.Live{{Up: "p.alarm"}}
	next := new(Edit).Readmit(r, given)
	if got, want := next.grants(), []string{"account B", "export pos.>=SALES (prefix p, origin)", "up p.alarm (prefix p)"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if got := next.Warnings(&r); len(got) != 1 || len(next.Warnings(&next)) > 0 {
		t.Errorf("the warnings are %q", got)
	}
}

func TestOverlappingEntryKeepsItsPrefix(t *testing.T) {
	r := live(plan.Live{Up: "alarm.a.>", Prefix: "north"}, plan.Live{Down: "cmd.>"})
	r.Prefix = "p"
	for _, given := range [][]plan.Live{{{Up: "alarm.a.fire"}, {Down: "cmd.open"}}, {{Up: "alarm.>"}, {Down: ">"}}} {
		next, err := (&Edit{Entries: live(given...)}).Apply("shop", r)
		if given[0].Prefix = "north"; err != nil || !slices.Equal(next.Live, given) {
			t.Errorf("%q, %v", describe(next), err)
		}
	}
}

// An export that takes subjects from another may pass over their backlog, unless it is new.
func TestEndedByMerge(t *testing.T) {
	before := exports("a.>,b.>=A", "c.>=C").Exports
	for want, after := range []Rights{exports("a.>=A", "b.>=B", "c.>=C"), exports("a.>=A", "b.>,c.>=C"), exports("c.>=A", "a.>,b.>=C")} {
		if got := Ended(before, after.Exports); len(got) != want {
			t.Errorf("%v ends %v, want %d exports", after.Exports, got, want)
		}
	}
}

func TestUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &memory{}
		b := open(t, m)
		for _, name := range []string{"store-1", "store-2", "till-1"} {
			if _, err := b.Join("U"+name, invited(t, b, name)); err != nil {
				t.Fatal(err)
			}
		}
		secret := invited(t, b, "store-3")
		_, err := b.Invite(Request{Name: "store-4", Valid: time.Nanosecond})
		if err := errors.Join(err, b.Revoke("store-2", admin.Caller{}, DeviceSignOff{})); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		edit := Edit{Entries: exports("pos.>=SALES")}
		update := Update{Pattern: "store-*", Edit: func(t Target) (Rights, error) { return edit.Apply(t.Name, t.Rights) }}
		device := func() *Device { d, _ := open(t, m).Device("store-1"); return &d }
		joined, saved := device(), len(m.entries)

		failing := update
		failing.Edit = func(t Target) (Rights, error) {
			if t.Key == "" {
				return t.Rights, errors.New("no")
			}
			return update.Edit(t)
		}
		_, err = b.Update(failing)
		if refused(t, err, `edge "store-3": no`); len(m.entries) != saved {
			t.Error("a refused update has changed an edge")
		}

		b.now = func() time.Time { return time.Now().Add(-time.Hour) } // set the clock back; the modification time of the edge's plan must still increase
		update.Pattern = "*e-1"
		if _, err := b.Update(update); err != nil {
			t.Fatal(err)
		}
		b.now, update.Pattern = time.Now, "store-*"
		first := device()
		if !first.Changed.After(joined.Changed) || joined.Outdated() || !first.Outdated() {
			t.Errorf("from %+v to %+v", joined, first)
		}
		done, err := b.Update(update)
		if err != nil || len(done) != 2 || done[0].Changed || done[1].Name != "store-3" || !done[1].Changed || device().Hash() != first.Hash() {
			t.Fatalf("%+v, %v", done, err)
		}
		update.Renew = true
		if _, err := b.Update(update); err != nil || !device().Changed.After(first.Changed) {
			t.Errorf("not renewed: %v", err)
		}

		w, err := b.Join("U3", secret)
		if err != nil {
			t.Fatal(err)
		}
		if p, err := plan.Decode([]byte(w.Plan)); err != nil || len(p.Exports) != 2 || len(w.Exports) != 2 {
			t.Errorf("the changed invitation gives %+v, %v", w, err)
		}
	})
}

func TestUniqueToken(t *testing.T) {
	b := open(t, &memory{})
	request := func(name, account string) Request {
		return Request{Name: name, Account: account, Valid: time.Hour, UniqueToken: true}
	}
	_, err := b.Invite(request("a b", ""), request("a.b", ""))
	refused(t, err, "would both be a_b")
	for _, r := range []Request{request("a b", ""), request("a b", ""), request("a.b", "NORTH"), {Name: "a/b", Valid: time.Hour}} {
		if _, err := b.Invite(r); err != nil {
			t.Error(err)
		}
	}
	_, err = b.Update(Update{Pattern: "a b", UniqueToken: true, Edit: func(t Target) (Rights, error) { return t.Rights, nil }})
	refused(t, err, `"a b" and "a/b"`)
}

// Two names with one token may coexist only while no plan uses that token, whichever comes first.
func TestTokenInUse(t *testing.T) {
	explicit := live(plan.Live{Down: "cmd.>", Prefix: "north"})
	for _, uses := range []Rights{
		live(plan.Live{Down: "cmd.>", Prefix: "a_b"}), importing("JOBS:jobs.shop-a_b.>"),
		{Manage: true},
		{Extra: plan.Rights{Subscribe: plan.Permission{Allow: []string{"a_b.>"}}}},
	} {
		b := open(t, &memory{})
		invite := func(name string, r Rights) error {
			_, err := b.Invite(Request{Name: name, Rights: r, Valid: time.Hour})
			return err
		}
		if err := invite("a b", uses); err != nil {
			t.Fatal(err)
		}
		refused(t, invite("a_b", exports("A=B")), "would both be a_b")
		if err := errors.Join(b.Revoke("a b", admin.Caller{}, DeviceSignOff{}), invite("a_b", exports("A=B")), invite("a.b", explicit)); err != nil {
			t.Fatal(err)
		}
		refused(t, invite("a b", uses), "would both be a_b")
		_, err := b.Update(Update{Pattern: "a_b", Edit: func(Target) (Rights, error) { return uses, nil }})
		refused(t, err, "would both be a_b")
	}
	b := open(t, &memory{})
	if _, err := b.Invite(Request{Name: "東京", Rights: importing("KV_A")}, Request{Name: "大阪", Rights: importing("KV_A")}); err != nil {
		t.Error(err)
	}
}

func TestPrefixForCommandsIsAToken(t *testing.T) {
	b := open(t, &memory{})
	r := live(plan.Live{Down: "cmd.>", Prefix: "shop7"}, plan.Live{Down: "news", Prefix: "north"})
	r.Prefix = "shop7"
	made, err := b.Invite(Request{Name: "store-7", Rights: r, Valid: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Join("U7", made[0].Secret.String()); err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]bool{"store-7": true, "shop7": true, "north": false} {
		if got := b.HasToken("", token); got != want {
			t.Errorf("%s: %v", token, got)
		}
	}
}

// oneNode implements [Shared] for a cluster with one node.
type oneNode struct {
	entries *treap.Map[[]byte]
	version uint64
}

func (*oneNode) Sync(context.Context) error              { return nil }
func (n *oneNode) Version() uint64                       { return n.version }
func (n *oneNode) Entries() (*treap.Map[[]byte], uint64) { return n.entries, n.version }

func (n *oneNode) Swap(ctx context.Context, _ uint64, changes []Entry) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	for _, c := range changes {
		n.entries = n.entries.With(c.Key, c.Value)
	}
	n.version++
	return nil
}

func TestSlowDecisionIsNoTimeoutOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := OpenShared(SharedOptions{Shared: &oneNode{}, Former: &memory{}, Changed: func(string) {}})
		if err != nil {
			t.Fatal(err)
		}
		_, err = b.InviteMany("shop", 2, func(name string) (Request, error) {
			return Request{Name: name, Rights: exports("POS=SALES"), Valid: time.Hour}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		_, err = b.Update(Update{Pattern: "*", Edit: func(Target) (Rights, error) {
			time.Sleep(changeTimeout)
			return exports("A=B"), nil
		}})
		if err != nil {
			t.Error(err)
		}
	})
}
