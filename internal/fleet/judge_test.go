package fleet

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/release"
)

var now = time.Date(2026, 3, 10, 14, 32, 0, 0, time.UTC)

// documentedAdvice returns a regular expression that matches the sentences of advice in the
// README's table. In that table, "…" stands for any text.
func documentedAdvice(t *testing.T) *regexp.Regexp {
	t.Helper()
	manual, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	var sentences []string
	for _, row := range regexp.MustCompile(`(?m)^\| .* \| (.*[.?]) \|`).FindAllStringSubmatch(string(manual), -1) {
		sentences = append(sentences, strings.ReplaceAll(regexp.QuoteMeta(row[1]), "…", ".+"))
	}
	return regexp.MustCompile("^(" + strings.Join(sentences, "|") + ")$")
}

func TestJudge(t *testing.T) {
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	waits := func(n uint64, since time.Duration, comes, leaves float64) []Export {
		return []Export{{Stream: "POS", Subjects: []string{"pos.>"}, To: "SALES", Waiting: n, Oldest: ago(since), Comes: comes, Leaves: leaves}}
	}
	lossy, failing, damaged := waits(9, time.Hour, 1, 2), waits(9, time.Hour, 1, 2), waits(0, 0, 1, 1)
	lossy[0].Lost, lossy[0].Damaged, failing[0].Error = 23106, 2, "it is sealed."
	damaged[0].Lost, damaged[0].Damaged = 2, 2
	// The expected order, worst first.
	want := []struct {
		edge   Edge
		state  State
		advice string
	}{
		{Edge{Name: "lossy", Online: true, Exports: lossy}, Behind, "limit for pos.>: 23,104 messages"},
		{Edge{Name: "lost and gone", Seen: ago(2 * time.Minute), Exports: damaged}, Silent, "damage has taken 2 messages"},
		{Edge{Name: "closed", Revoked: ago(time.Minute), Exports: waits(20, time.Hour, 0, 0)}, Revoked, "it is revoked, and 20 messages have not"},
		{Edge{Name: "mid-shift", Revoked: ago(30 * time.Second), Exports: []Export{{To: "SUMS/raw", Ledger: &Ledger{Stored: 3, Readings: Readings{Open: 3}}}}}, Revoked, "it is revoked, and 3 messages have not"},
		{Edge{Name: "stolen", Revoked: ago(time.Second), Refused: "revoked", Exports: damaged}, Revoked, "damage has taken 2 messages"},
		{Edge{Name: "broken", Online: true, Exports: damaged}, Check, "Check its disk: damage has taken 2 messages of pos.>."},
		{Edge{Name: "too large", Online: true, Exports: []Export{{To: "SALES", Lost: 3, Rejected: 3}}}, Check, "SALES at the hub: it has rejected 3 messages"},
		{Edge{Name: "full", Online: true, Exports: waits(5, 31*time.Hour, 0, 4), Disk: Disk{Full: true}}, Behind, "Free space on its disk"},
		{Edge{Name: "limited", Online: true, Disk: Disk{Limit: "max_file"}}, Check, "Raise max_file there"},
		{Edge{Name: "Works / 1", Seen: ago(9 * time.Hour)}, Silent, "neighbours are in touch"},
		{Edge{Name: "shop", Seen: ago(time.Hour)}, Silent, "Call the shop"},
		{Edge{Name: "out", Seen: ago(time.Minute), Refused: "wrong password"}, Silent, "link to the hub: wrong password."},
		{Edge{Name: "error", Online: true, Exports: failing}, Behind, "Look at the export to SALES: it is sealed."},
		{Edge{Name: "slow", Online: true, Exports: waits(100, 2*time.Minute, 2, 2)}, Behind, "faster line"},
		{Edge{Name: "new error", Online: true, Exports: []Export{{To: "SALES", Error: "denied"}}}, Check, "SALES: denied."},
		{Edge{Name: "no domain", Online: true, DomainRefused: "it is taken"}, Check, "JetStream domain: it is taken."},
		{Edge{Name: "no prices", Online: true, Imports: []Import{{Stream: "KV_P", Oldest: ago(time.Hour), Error: "denied"}}}, Check, "import of KV_P: denied."},
		{Edge{Name: "no right", Online: true, Live: []Live{{Direction: "up", Subject: "a.>", Refused: "not permitted"}}}, Check, "(up a.>): not permitted."},
		{Edge{Name: "overrun", Online: true, Live: []Live{{Dropped: 1200, DroppedLast: ago(time.Minute), DropReason: "queue full"}}}, Check, "(replies): 1,200 dropped: queue full."},
		{Edge{Name: "early", Online: true, Clock: time.Hour}, Check, "clock is 1 h ahead"},
		{Edge{Name: "again", Online: true, Exports: waits(100, 3*time.Minute, 0, 0)}, Behind, "begins to catch up"},
		{Edge{Name: "at a standstill", Online: true, Connected: ago(3 * time.Minute), Exports: waits(100, 3*time.Minute, 0, 0)}, Behind, "Check its rate"},
		{Edge{Name: "back", Online: true, Exports: waits(120, 2*time.Minute, 1, 2)}, Behind, "in step again in 2 min"},
		{Edge{Name: "old prices", Online: true, Imports: []Import{{Stream: "KV_P", Lacks: 9, Oldest: ago(90 * time.Second)}}}, Behind, "import of KV_P is catching up"},
		{Edge{Name: "Fresh prices", Online: true, Imports: []Import{{Stream: "KV_P", Lacks: 9, Oldest: ago(time.Second)}}}, InStep, ""},
		{Edge{Name: "Lost", Online: true, Exports: []Export{{To: "SALES", Lost: 3, LostLast: ago(25 * time.Hour)}}}, InStep, ""},
		{Edge{Name: "Works / 2", Online: true, Exports: waits(100, time.Second, 2, 2)}, InStep, ""},
		{Edge{Name: "calm again", Online: true, Live: []Live{{Dropped: 1, DroppedLast: ago(time.Hour)}}}, InStep, ""},
		{Edge{Name: "long closed", Revoked: ago(25 * time.Hour), Exports: waits(20, time.Hour, 0, 0)}, Revoked, ""},
		{Edge{Name: "moved", Revoked: ago(2 * time.Hour), Moved: true, Exports: waits(20, time.Hour, 0, 0)}, Revoked, ""},
		{Edge{Name: "former", Revoked: ago(time.Hour)}, Revoked, ""},
	}
	r := Report{Time: now, Hub: Hub{Started: ago(24 * time.Hour), Stopped: ago(25 * time.Hour)}}
	for i := range want {
		r.Edges = append(r.Edges, want[len(want)-1-i].edge)
	}
	r.Judge()
	documented := documentedAdvice(t)
	for i, w := range want {
		e := r.Edges[i]
		if e.Advice != "" && !documented.MatchString(e.Advice) {
			t.Errorf("README.md lacks %q", e.Advice)
		}
		if e.Name != w.edge.Name || e.State != w.state || !strings.Contains(e.Advice, w.advice) || (e.Advice == "") != (w.advice == "") {
			t.Errorf("%d: %s is %s, %q; want %s, %s, %q", i, e.Name, e.State, e.Advice, w.edge.Name, w.state, w.advice)
		}
	}
}

// If the clocks of all edges are ahead of the hub's, the advice says that the hub's clock is wrong.
func TestClocks(t *testing.T) {
	r := Report{Time: now}
	for _, ahead := range []time.Duration{time.Hour, time.Hour, time.Hour + time.Second, 0} {
		r.Edges = append(r.Edges, Edge{Name: Span(ahead), Online: true, Clock: ahead})
	}
	r.Judge()
	for _, e := range r.Edges {
		if there := e.Clock == 0; strings.Contains(e.Advice, "there: its clock is 1 h slow") != there || strings.Contains(e.Advice, "at the hub: its clock is 1 h slow") == there {
			t.Errorf("%v ahead: %s", e.Clock, e.Advice)
		}
	}
}

// Edges that were connected when the hub stopped are given time to come back.
func TestAwaited(t *testing.T) {
	r := Report{Time: now, Hub: Hub{Started: now.Add(-20 * time.Second), Stopped: now.Add(-80 * time.Second)}, Edges: []Edge{
		{Name: "was on", Seen: now.Add(-81 * time.Second)},
		{Name: "was off", Seen: now.Add(-time.Hour)},
		{Name: "was back", Seen: now.Add(-5 * time.Second)},
	}}
	r.Judge()
	if r.Edges[0].State != Silent || r.Edges[1].Name != "was back" || r.Edges[1].State != Silent || r.Edges[2].State != Awaited {
		t.Errorf("%v", r.Edges)
	}
}

func TestRefusedEdgeIsNotAwaited(t *testing.T) {
	r := Report{Time: now, Hub: Hub{Started: now.Add(-20 * time.Second), Stopped: now.Add(-80 * time.Second)}}
	r.Edges = []Edge{{Name: "old", Seen: now.Add(-81 * time.Second), Refused: "its version is too old"}}
	r.Judge()
	if e := r.Edges[0]; !e.Conditions.Failing().Has(health.LinkRefused) {
		t.Errorf("the edge is %s, with %v", e.State, e.Conditions)
	}
}

func TestOldPackageIsANote(t *testing.T) {
	for upgrade, want := range map[Upgrade]bool{
		{Running: "1.0.0"}: false,
		{Running: "1.0.0", Program: "hash", Package: "0.8.0"}:        true,
		{Running: "1.0.0", Program: "hash", Package: release.Oldest}: false,
		{Running: release.Oldest}:                                    false,
	} {
		r := Report{Time: now, Edges: []Edge{{Name: "shop", Online: true, Upgrade: &upgrade}}}
		r.Judge()
		if e := r.Edges[0]; e.Conditions.Has(health.PackageOld) != want || e.State != InStep || e.Act {
			t.Errorf("%+v: the edge is %s, with %v", upgrade, e.State, e.Conditions)
		}
	}
}

func TestWords(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "1 s", 24 * time.Minute: "24 min", 156 * time.Minute: "2 h 36 min", 31 * time.Hour: "31 h", 9 * 24 * time.Hour: "9 days",
	} {
		if got := Span(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0", 999: "999", 1000: "1,000", 2140599: "2,140,599"} {
		if got := Number(n); got != want {
			t.Errorf("%d is %q, want %q", n, got, want)
		}
	}
}
