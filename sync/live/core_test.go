package live

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
)

// allSubjects returns all subjects of one to three of the tokens.
func allSubjects(tokens ...string) []string {
	all := slices.Clone(tokens)
	for i := 0; strings.Count(all[i], ".") < 2; i++ {
		for _, token := range tokens {
			all = append(all, all[i]+"."+token)
		}
	}
	return slices.DeleteFunc(all, func(s string) bool { return !subject.Valid(s) })
}

func TestIntersect(t *testing.T) {
	patterns, subjects := allSubjects("a", "b", "*", ">"), append(allSubjects("a", "b", "c"), "a.a.a.a")
	for _, a := range patterns {
		for _, b := range patterns {
			common, ok := intersect(a, b)
			for _, s := range subjects {
				if (ok && subject.Matches(common, s)) != (subject.Matches(a, s) && subject.Matches(b, s)) {
					t.Fatalf("%s and %s give %q, which is wrong for %s", a, b, common, s)
				}
			}
		}
	}
}

// Whenever subscription changes are sent, the peer ends up knowing exactly the subjects that have a
// subscriber.
func TestAnnouncer(t *testing.T) {
	random, patterns := rand.New(rand.NewPCG(1, 2)), allSubjects("p", "a", "*", ">")
	a := &announcer{prefix: "p.", pattern: "*.>"}
	present, told := map[string]bool{}, map[broker.Interest]bool{}
	for range 500 {
		for range random.IntN(4) {
			p := patterns[random.IntN(len(patterns))]
			if len(present) > 2 {
				p = slices.Sorted(maps.Keys(present))[random.IntN(len(present))]
			}
			present[p] = !present[p]
			a.change(broker.Interest{Subject: p}, present[p])
			maps.DeleteFunc(present, func(_ string, on bool) bool { return !on })
		}
		for _, c := range a.appendChanges(nil) {
			told[broker.Interest{Subject: c.Subject, Access: c.Access}] = c.Op == frame.InterestAdd
		}
		peer := map[string]bool{}
		for in, added := range told {
			peer[in.Subject] = peer[in.Subject] || added
		}
		matches := func(set map[string]bool, s string) bool {
			return slices.ContainsFunc(patterns, func(p string) bool { return set[p] && subject.Matches(p, s) })
		}
		for _, s := range allSubjects("p", "a", "b") {
			if matches(peer, s) != (strings.Contains(s, ".") && matches(present, "p."+s)) {
				t.Fatalf("the peer has %v for %v, which is wrong for %s", peer, present, s)
			}
		}
	}
}

func TestPresence(t *testing.T) {
	var p presence
	if p.tick(0, 0) || p.due {
		t.Fatal("an idle link pings")
	}
	p.wrote(7)
	var pings []time.Duration
	var away time.Duration
	for now := presenceTick; now <= 6*time.Second; now += presenceTick {
		if p.tick(7, 500*time.Millisecond) {
			pings = append(pings, now)
		}
		if p.away && away == 0 {
			away = now
		}
	}
	if want := []time.Duration{2 * time.Second, 4 * time.Second, 5 * time.Second, 6 * time.Second}; !slices.Equal(pings, want) || away != want[1] {
		t.Errorf("pings at %v, away at %v", pings, away)
	}
	if p.tick(8, 0) || p.away || p.due {
		t.Errorf("after an arrival: %+v", p)
	}
}
