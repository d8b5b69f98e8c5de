package plan

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

func shop() *Plan {
	return &Plan{
		Exports: []Export{{Subjects: []string{"pos.>"}, To: "SALES", Prefix: "{name}"}},
		Imports: []Import{{Stream: "KV_CONFIG", Filter: "{name}.>"}, {Stream: "JOBS", Filter: "jobs.{n}.>"}},
		Live:    []Live{{Up: "alarm.>", Prefix: "{name}"}, {Down: ">", Prefix: "{name}"}, {Broadcast: "news.>"}},
		Manage:  true,
	}
}

func expanded(t testing.TB, name string) *Plan {
	t.Helper()
	p, err := shop().Expand(name)
	if err == nil {
		err = p.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestExpand(t *testing.T) {
	for _, c := range []struct{ text, name, want string }{
		{"{name}.{n}.>", "store-042", "store-042.042.>"},
		{"a.{name}", "Köln . *>1", "a.K_ln_1"},
		{"a.{name}", "$x", "a._x"},
		{"plain", "", "plain"},
		{"{n}", "store", ""},
		{"{name}.>", "", ""},
		{"{name}.>", "_INBOX", ""},
		{"{name}.>", "$PR$", ""},
	} {
		if got, err := Expand(c.text, c.name); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%q for %q: %q, %v", c.text, c.name, got, err)
		}
	}
	template := shop()
	if _, err := template.Expand("s1"); err != nil || !reflect.DeepEqual(template, shop()) {
		t.Errorf("the template has changed to %+v, %v", template, err)
	}
	if template.Validate() == nil {
		t.Error("a plan with placeholders is valid")
	}
}

func TestLeadingWildcard(t *testing.T) {
	all := Live{Down: ">", Prefix: "s1"}
	for subj, want := range map[string]bool{
		"s1.cmd": true, "s1.a._b": true, "s1.$JS.API.INFO": false, "s1._INBOX.x": false, "s10.cmd": false, "s1": false, "s1.": false,
	} {
		if _, ok := all.ToEdge(subj); ok != want {
			t.Errorf("%s: %v", subj, ok)
		}
	}
	if err := ValidateLive([]Live{{Up: ">"}, {Up: "$O.FILES.>"}, {Down: ">"}}); err != nil {
		t.Error(err)
	}
	if ValidateLive([]Live{all, {Broadcast: "*.cmd"}}) == nil {
		t.Error("s1.cmd may match two entries")
	}
	derived := (&Plan{Live: []Live{{Up: ">"}, {Down: "*.x"}}}).Rights(Rights{})
	if !derived.MayPublish("a.b") || derived.MayPublish("$JS.API.INFO") || derived.MayPublish("_INBOX.a") || derived.MayReceive("$SYS.x", "") || derived.MaySubscribe("_INBOX.x", "") {
		t.Error("a derived right covers the wrong subjects")
	}
	if written := (Rights{Publish: Permission{Allow: []string{">"}}}); !written.MayPublish("$JS.API.INFO") {
		t.Error("a written right does not cover the API")
	}
}

// The rights derived from an edge's plan permit everything in that plan, and nothing in another
// edge's plan.
func TestRightsOfAPlan(t *testing.T) {
	own, other := expanded(t, "store-1"), expanded(t, "store-10")
	r := own.Rights(Rights{})
	for i, l := range own.Live {
		if err := r.CheckLive(l); err != nil {
			t.Error(err)
		}
		if (r.CheckLive(other.Live[i]) == nil) != (l.Broadcast != "") {
			t.Errorf("wrong decision on the other edge's %v", l)
		}
		if new(Rights).CheckLive(l) == nil {
			t.Errorf("%v needs no right", l)
		}
	}
	for i, im := range own.Imports {
		if !r.MayRead(im.Stream, im.Subject()) || r.MayRead(im.Stream, other.Imports[i].Subject()) || r.MayRead(im.Stream, "") || r.MayRead(im.Stream, ">") {
			t.Errorf("wrong decision on %v", im)
		}
	}
	if r.MayPublish("$KV.CONFIG.store-1.a") || r.MayPublish("news.a") || r.MayReceive("store-10.cmd", "") || r.MaySubscribe("*.cmd", "") {
		t.Error("the rights are too wide")
	}
}

func TestWrittenRights(t *testing.T) {
	r := (&Rights{
		Publish:   Permission{Allow: []string{"{name}.>", "n.{n}", ReadSubject("A", ""), ReadSubject("B", "b.*"), ReadSubject("C", ""), ReadSubject("C", ">")}, Deny: []string{"{name}.secret", ReadSubject("C", "hr.>")}},
		Subscribe: Permission{Allow: []string{"work.> pool.*", "news.>"}, Deny: []string{"news.hr"}},
		Read:      []Import{{Stream: "D", Filter: "d.{n}"}}, ReadByPublish: true,
	}).For("till")
	for name, c := range map[string]struct{ got, want bool }{
		"own subject":              {r.MayPublish("till.a"), true},
		"denied subject":           {r.MayPublish("till.secret"), false},
		"entry with a denied part": {r.CheckLive(Live{Up: ">", Prefix: "till"}) == nil, true},
		"{n} without a number":     {r.MayPublish("n.{n}") || r.MayRead("D", "") || r.MayRead("D", "d.1"), false},
		"queue group":              {r.MayReceive("work.a", "pool.1"), true},
		"other queue group":        {r.MayReceive("work.a", "x") || r.MayReceive("work.a", ""), false},
		"entry for a queue group":  {r.CheckLive(Live{Down: "work.>"}) == nil, true},
		"partly denied":            {r.MaySubscribe("news.>", "") && !r.MayReceive("news.hr", "q"), true},
		"whole stream":             {r.MayRead("A", ""), true},
		"within the filter":        {r.MayRead("B", "b.x") && r.MayRead("B", "b.*"), true},
		"beyond the filter":        {r.MayRead("B", "b.>") || r.MayRead("B", ""), false},
		"beside a denial":          {r.MayRead("C", "pos.>"), true},
		"across a denial":          {r.MayRead("C", "*.x") || r.MayRead("C", ""), false},
		"stream with a dot":        {r.MayRead("C.import.x", ""), false},
	} {
		if c.got != c.want {
			t.Errorf("%s: %v", name, c.got)
		}
	}
	if (&Rights{Publish: Permission{Allow: []string{">"}, Deny: []string{"a.{n}"}}}).For("till").MayPublish("a.1") {
		t.Error("a denial that cannot be expanded is dropped")
	}
}

func TestMerge(t *testing.T) {
	p := expanded(t, "s1")
	p.Exports = append(p.Exports, Export{Stream: "LOG", To: "LOG"}, Export{Subjects: []string{"_INBOX.>"}, To: "IN"})
	p.Imports = append(p.Imports, Import{Stream: "ALL"})
	for _, c := range []struct {
		own     Local
		refused string
	}{
		{Local{}, ""},
		{Local{Live: p.Live[:1], Imports: p.Imports[:1]}, ""},
		{Local{Live: []Live{{Up: "alarm.fire"}}, Imports: []Import{{Stream: "JOBS"}}, Manage: new(false)}, "up alarm.>, import JOBS:jobs.1.>, manage"},
		{Local{Deny: []string{"hr.>"}}, "down >, import ALL, export LOG=LOG, export _INBOX.>=IN, manage"},
		{Local{Deny: []string{"$KV.>"}, Manage: new(true)}, "import KV_CONFIG:s1.>, import ALL, export LOG=LOG, export _INBOX.>=IN"},
		{Local{Deny: []string{"*.card"}}, "up alarm.>, down >, broadcast news.>, import ALL, export pos.>=SALES, export LOG=LOG, export _INBOX.>=IN, manage"},
	} {
		s := Merge(&c.own, p)
		var refused []string
		for _, r := range s.Refused {
			refused = append(refused, r.Entry)
		}
		got := strings.Join(refused, ", ")
		if got != c.refused || s.Manage == strings.Contains(got, "manage") {
			t.Errorf("%+v refuses %q, want %q; manage is %v", c.own, got, c.refused, s.Manage)
		}
		applied := &Plan{Live: s.Live, Imports: s.Imports, Exports: s.Exports}
		if err := applied.Validate(); err != nil {
			t.Error(err)
		}
		for _, r := range refused {
			_, entry, _ := strings.Cut(r, " ")
			if text := fmt.Sprint(s.Live, s.Imports, s.Exports); entry != "" && entry != ">" && strings.Contains(text, entry) {
				t.Errorf("%q is refused, but the settings are %s", r, text)
			}
		}
	}
}

func TestEncoding(t *testing.T) {
	p, now := expanded(t, "s1"), time.Date(2026, 1, 2, 3, 4, 5, 6, time.FixedZone("", 3600))
	p.Touch(now)
	back, err := Decode(p.Encode())
	if err != nil || back.Hash() != p.Hash() {
		t.Fatalf("got %+v, %v", back, err)
	}
	if back.Touch(now.Add(-time.Hour)); !back.Changed.After(p.Changed) || back.Hash() == p.Hash() || !back.Same(p) {
		t.Errorf("changed at %v after %v", back.Changed, p.Changed)
	}
	if _, err := Decode([]byte(`{"live":[{"up":"a","schedule":"22:00-06:00"}]}`)); !errors.Is(err, ErrTooNew) {
		t.Errorf("got %v", err)
	}
	for _, bad := range []string{`{} {}`, `{"live":[{"up":"a\u001b[2J"}]}`, `{"live":[{"down":"$SYS.>"}]}`, `{"imports":[{"stream":"A"}],"exports":[{"stream":"A","to":"B"}]}`} {
		if _, err := Decode([]byte(bad)); err == nil || strings.Contains(err.Error(), "\x1b") {
			t.Errorf("%s: got %v", bad, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(expanded(f, "s1").Encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := Decode(data)
		if err != nil {
			return
		}
		if back, err := Decode(p.Encode()); err != nil || back.Hash() != p.Hash() {
			t.Fatalf("%s does not decode again: %v", p.Encode(), err)
		}
		for _, l := range p.Live {
			if err := p.Rights(Rights{}).CheckLive(l); err != nil {
				t.Fatal(err)
			}
		}
	})
}
