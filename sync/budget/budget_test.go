package budget

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
)

const monthly = 10_000_000

func start(states *linktest.States) *Meter {
	m := New(states, nil)
	m.Set(&plan.Settings{Budget: plan.Budget{Monthly: monthly}})
	synctest.Wait()
	return m
}

// A crash forgets no traffic and adds at most two blocks. A clean stop keeps the exact count.
func TestCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		states, used := linktest.NewStates(), 0
		for crashes := range 11 {
			m := start(states)
			if got := int(m.Fleet().Used); got < used || got > used+crashes*2*monthly/blocks {
				t.Fatalf("after %d crashes the count is %d; the link has used %d", crashes, got, used)
			}
			for range 100 + 37*crashes {
				m.Count(1228, 60)
				used += 1228 + 60
				synctest.Wait()
			}
			crashed, exact := &linktest.States{Values: states.Copy()}, m.Fleet().Used
			m.Close()
			if m = start(states); m.Fleet().Used != exact {
				t.Fatalf("a restart has changed the count from %d to %d", exact, m.Fleet().Used)
			}
			m.Close()
			states = crashed
		}
	})
}

// What a crash adds depends on the current budget, not on a larger one before it.
func TestCrashAfterTheBudgetWasLowered(t *testing.T) {
	for _, lowered := range []plan.Volume{monthly, 0} {
		synctest.Test(t, func(t *testing.T) {
			states := linktest.NewStates()
			m := New(states, nil)
			defer m.Close()
			for _, volume := range []plan.Volume{2000 * monthly, lowered} {
				m.Set(&plan.Settings{Budget: plan.Budget{Monthly: volume}})
				synctest.Wait()
			}
			restarted := start(&linktest.States{Values: states.Copy()})
			defer restarted.Close()
			if used := restarted.Fleet().Used; used > lowered/1000 {
				t.Errorf("with a budget of %v, a crash has added %v", lowered, used)
			}
		})
	}
}

// A crash under a very large budget leaves most of a smaller one.
func TestCrashUnderARaisedBudget(t *testing.T) {
	m := month{name: "2026-12", used: 17_000}
	if r, _ := m.next(100_000_000_000); r.Used != m.used+1_000_000 {
		t.Errorf("a crash raises the count to %d", r.Used)
	}
}

func TestNothingIsSavedWithoutAMonthlyBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		states := linktest.NewStates()
		m := New(states, nil)
		m.Set(&plan.Settings{Budget: plan.Budget{Rate: 64_000}})
		m.Count(monthly, monthly)
		synctest.Wait()
		if m.Close(); len(states.Copy()) > 0 {
			t.Errorf("saved %q", states.Copy())
		}
	})
}

func TestMonths(t *testing.T) {
	m := month{used: 5}
	for _, step := range []struct {
		at   string
		want int64
	}{{"2026-12-01", 5}, {"2026-12-31", 6}, {"2027-01-01", 0}, {"2027-01-02", 1}, {"2026-12-02", 0}} {
		now, _ := time.Parse(time.DateOnly, step.at)
		if m.enter(now); m.used != step.want {
			t.Errorf("on %s the count is %d, want %d", step.at, m.used, step.want)
		}
		m.used++
	}
}

// The traffic since the start comes on top of a count that the store has forgotten.
func TestRebase(t *testing.T) {
	for most, want := range map[fleet.Use]int64{
		{Month: "2026-12", Used: 900}: 930,
		{Month: "2026-12", Used: 120}: 130, // the hub has it from this run
		{Month: "2026-11", Used: 900}: 130,
	} {
		m := month{name: "2026-12", base: 100, used: 130}
		if m.rebase(most); m.used != want {
			t.Errorf("after %+v the count is %d, want %d", most, m.used, want)
		}
	}
}
