package fleet

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

// The status page takes the threshold from the JSON.
func TestBudgetJSON(t *testing.T) {
	for used, want := range map[plan.Volume]string{
		89: `{"monthly_bytes":100,"used_bytes":89}`,
		90: `{"monthly_bytes":100,"used_bytes":90,"stops_bulk":true}`,
	} {
		if got, err := json.Marshal(&Budget{Monthly: 100, Used: used}); string(got) != want {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}
}

// The advice names the place that holds the budget.
func TestBudgetAdvice(t *testing.T) {
	full := Budget{Monthly: 100, Used: 100}
	own := full
	own.Own = true
	for want, e := range map[string]Edge{
		"Raise its monthly budget, or wait":        {EdgeReport: EdgeReport{Budget: &full}},
		"Raise `monthly` in its own configuration": {EdgeReport: EdgeReport{Budget: &own}},
		"look at its new plan (it waits)":          {Plan: &plan.Status{State: plan.Pending, Reason: "it waits"}, EdgeReport: EdgeReport{Budget: &full}},
	} {
		if got := e.budgetAdvice(); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLossDoesNotHideTheBudget(t *testing.T) {
	r := Report{Time: time.Now()}
	e := &Edge{Online: true, Budget: &Budget{Monthly: 100, Used: 100}, MQTTLoss: &MQTTLoss{Msgs: 1, Last: r.Time}}
	if got := r.judge(e, false, 0); got.Advice != e.MQTTLoss.Advice(r.Time) || len(got.Conditions) != 2 || !strings.HasPrefix(got.Conditions[1].Text, "Raise its monthly budget") {
		t.Errorf("the verdict is %+v", got)
	}
}
