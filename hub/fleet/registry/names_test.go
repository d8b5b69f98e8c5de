package registry

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

func TestNamesOfAnotherCluster(t *testing.T) {
	north, south := open(t, &memory{}), open(t, &memory{})
	there, here := names.New("north"), names.New("south")
	north.Announce(there)
	south.Announce(here)
	if _, err := north.Join("U1", invited(t, north, "store-1")); err != nil {
		t.Fatal(err)
	}
	invited(t, north, "store-3")
	changes, err := there.Await(t.Context(), names.ClusterClaims, names.Cursor{})
	if err != nil {
		t.Fatal(err)
	}
	here.Apply(names.ClaimOrigin{Cluster: "north"}, changes)

	like, _ := north.Device("store-1")
	request := func(name string) (Request, error) {
		return Request{Name: name, Rights: like.Rights, Valid: time.Hour}, nil
	}
	r, _ := request("store-1")
	_, err = south.Invite(r)
	refused(t, err, `already exists in cluster "north"`)
	if made, err := south.InviteMany("store", 2, request); err != nil || made[0].Name != "store-2" || made[1].Name != "store-4" {
		t.Errorf("invited %v: %v", made, err)
	}
}

func TestDottedNames(t *testing.T) {
	type step struct {
		name    string
		entry   plan.Live
		spelled bool
	}
	all, commands := plan.Live{Down: ">"}, plan.Live{Down: "cmd.>"}
	for name, c := range map[string]struct {
		steps   []step
		refused bool
	}{
		"the outer edge takes all": {[]step{{"berlin", all, false}}, true},
		"it sends all":             {[]step{{"berlin", plan.Live{Up: ">"}, false}}, true},
		"separate subjects":        {[]step{{"berlin", commands, false}, {"berlin.mitte", all, false}}, false},
		"spelled out":              {[]step{{"berlin", all, true}}, false},
		"the inner edge is later":  {[]step{{"berlin", all, true}, {"berlin.mitte", commands, false}}, true},
	} {
		b := open(t, &memory{})
		for _, name := range []string{"berlin", "berlin.mitte"} {
			if _, err := b.Invite(Request{Name: name, Prefix: name, Valid: time.Hour}); err != nil {
				t.Fatal(err)
			}
		}
		var err error
		for _, s := range c.steps {
			edit := Edit{Entries: live(s.entry)}
			_, err = b.Update(Update{Pattern: s.name, SpelledPrefix: s.spelled, Edit: func(t Target) (Rights, error) { return edit.Apply(t.Name, t.Rights) }})
		}
		if (err != nil) != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDottedNamesElsewhere(t *testing.T) {
	request := func(name string, entry plan.Live) Request {
		entry.Prefix = name
		r := Request{Name: name, Prefix: name, Valid: time.Hour, UniqueToken: true}
		r.Live = []plan.Live{entry}
		return r
	}
	outer, inner := request("berlin", plan.Live{Down: ">"}), request("berlin.mitte", plan.Live{Down: "cmd.>"})
	for _, order := range [][2]Request{{outer, inner}, {inner, outer}} {
		north, south := open(t, &memory{}), open(t, &memory{})
		there, here := names.New("north"), names.New("south")
		north.Announce(there)
		south.Announce(here)
		if _, err := north.Invite(order[0]); err != nil {
			t.Fatal(err)
		}
		changes, err := there.Await(t.Context(), names.ClusterClaims, names.Cursor{})
		if err != nil {
			t.Fatal(err)
		}
		here.Apply(names.ClaimOrigin{Cluster: "north"}, changes)
		_, err = south.Invite(order[1])
		refused(t, err, "would reach the edge")
	}

	b := open(t, &memory{})
	made, err := b.Invite(outer)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Join("U1", made[0].Secret.String()); err != nil {
		t.Fatal(err)
	}
	if err := b.Revoke("berlin", admin.Caller{}, DeviceSignOff{}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Invite(inner); err != nil {
		t.Fatal(err)
	}
	outer.UniqueToken = false // as for an edge that gets its former rights back
	_, err = b.Invite(outer)
	refused(t, err, "would reach the edge")
}

func TestNewPrefix(t *testing.T) {
	up, down := plan.Live{Up: "alarm"}, plan.Live{Down: "cmd"}
	for name, c := range map[string]struct {
		has       []plan.Live
		edits     []Edit
		want      string
		leftovers int
	}{
		"a rename": {
			[]plan.Live{up, down}, []Edit{{Entries: live(up, down), Prefix: new("new")}}, "new.alarm new.cmd new.later", 0,
		},
		"a second prefix": {
			[]plan.Live{up, down}, []Edit{{Entries: live(down), Prefix: new("all")}}, "old.alarm old.cmd all.cmd old.later", 1,
		},
		"a rename in two steps": {
			[]plan.Live{down},
			[]Edit{{Entries: live(down), Prefix: new("new")}, {Entries: live(down), Prefix: new("old"), Remove: true}},
			"new.cmd new.later", 1,
		},
		"an entry for all shops is left": {
			[]plan.Live{down},
			[]Edit{{Entries: live(plan.Live{Down: "all"}), Prefix: new("")}, {Entries: live(down), Prefix: new("old"), Remove: true}},
			"all old.later", 0,
		},
		"a region's entry is left": {
			[]plan.Live{down},
			[]Edit{{Entries: live(up), Prefix: new("north")}, {Entries: live(down), Prefix: new("old"), Remove: true}},
			"north.alarm old.later", 1,
		},
		"an option keeps the prefix": {
			nil,
			[]Edit{{Entries: live(up, down), Prefix: new("north")}, {Entries: live(up, down), Priority: new(plan.High)}},
			"north.alarm north.cmd old.later", 0,
		},
	} {
		r, leftovers := Rights{Prefix: "old"}, 0
		for _, e := range append(append([]Edit{{Entries: live(c.has...)}}, c.edits...), Edit{Entries: live(plan.Live{Down: "later"})}) {
			next, err := e.Apply("shop", r)
			if err != nil {
				t.Fatal(err)
			}
			leftovers += len(e.Leftovers(&r, &next))
			r = next
		}
		var subjects []string
		for _, l := range r.Live {
			subjects = append(subjects, l.HubSubject())
		}
		if got := strings.Join(subjects, " "); got != c.want || leftovers != c.leftovers {
			t.Errorf("%s: %s, %d leftovers", name, got, leftovers)
		}
	}
}
