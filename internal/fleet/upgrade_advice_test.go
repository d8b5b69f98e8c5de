package fleet

import (
	"strings"
	"testing"
	"time"
)

// The router is not to blame for an edge that is silent on trial, until the hub gives the trial up.
func TestSilentOnTrial(t *testing.T) {
	for state, want := range map[UpgradeState]string{UpgradeTrying: "restarted for an upgrade", UpgradeFailed: "Call the shop"} {
		now := time.Now()
		r := Report{Time: now, Hub: Hub{Started: now.Add(-time.Hour)}, Edges: []Edge{{Name: "a", Seen: now}}, Rollout: &Rollout{}}
		r.Rollout.Add(RolloutEdge{Name: "a", State: state})
		r.Judge()
		if e := r.Edges[0]; e.State != Silent || !strings.Contains(e.Advice, want) {
			t.Errorf("%s: %s, %q", state, e.State, e.Advice)
		}
	}
}

func TestRollbackCountsForADay(t *testing.T) {
	u := &Upgrade{State: UpgradeFailed, Failed: time.Now()}
	for age, want := range map[time.Duration]bool{time.Hour: true, 25 * time.Hour: false} {
		if got := u.conditions(u.Failed.Add(age)); (len(got) > 0) != want {
			t.Errorf("after %v: %v", age, got)
		}
	}
}
