package fleet

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

// A backlog is behind once it has waited through the whole hours of its schedule. It is 14:32 in UTC.
func TestMissedHours(t *testing.T) {
	for _, c := range []struct {
		hours  plan.Schedule
		zone   int // hours
		waited time.Duration
		want   State
	}{
		{"22:00-06:00", 0, 16 * time.Hour, InStep},
		{"22:00-06:00", 0, 17 * time.Hour, Behind},
		{"22:00-06:00", 2, 18 * time.Hour, InStep},
		{"22:00-06:00", 2, 19 * time.Hour, Behind},
		{"14:31-14:32", 0, 2 * time.Minute, Behind},
		{"14:30-15:00", 0, 23 * time.Hour, InStep}, // the edge has not yet reported the end of the pause
		{"23:00-24:00", 0, 15 * time.Hour, InStep},
		{"23:00-24:00", 0, 16 * time.Hour, Behind},
	} {
		paused, oldest := c.hours.Paused(), now.Add(-c.waited)
		r := Report{Time: now, Edges: []Edge{
			{Name: "export", Exports: []Export{{To: "S", Waiting: 1, Oldest: oldest, Paused: paused}}},
			{Name: "import", Imports: []Import{{Stream: "S", Through: 1, Lacks: 1, Oldest: oldest, Paused: paused}}},
			{Name: "new import", Imports: []Import{{Stream: "S", Lacks: 1, Oldest: oldest, Watched: now, Paused: paused}}},
			{Name: "import of old messages", Imports: []Import{{Stream: "S", Lacks: 1, Oldest: oldest.AddDate(0, -1, 0), Watched: oldest, Paused: paused}}},
			{Name: "import of a first message", Imports: []Import{{Stream: "S", Lacks: 1, Oldest: oldest, Watched: oldest.AddDate(0, -1, 0), Paused: paused}}},
		}}
		for i := range r.Edges {
			r.Edges[i].Online, r.Edges[i].Zone = true, c.zone*3600
		}
		r.Judge()
		for _, e := range r.Edges {
			want := c.want
			if e.Name == "new import" {
				want = InStep
			}
			if e.State != want || want == Behind && (!e.Act || !documentedAdvice(t).MatchString(e.Advice)) {
				t.Errorf("%+v: the %s is %+v", c, e.Name, e.Verdict)
			}
		}
	}
}
