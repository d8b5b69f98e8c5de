package scenario_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
)

// wantPast demands the worst state of all the sink's time until now.
func (r *retailer) wantPast(want string) {
	r.T.Helper()
	past := completeness.Interval{Until: time.Now()}
	r.Await("the periods", func() error {
		var report completeness.Report
		err := r.anyNode().Do(completeness.ReportCommand, completeness.Request{Interval: past, Fresh: true}, &report)
		if err != nil || len(report.Blocks) != 1 || worstStates(report.Blocks[0].Shops, past) != want {
			return fmt.Errorf("got %+v, %v; want %s", report, err, want)
		}
		return nil
	})
}

func (r *retailer) wantHistory(shop, text string) {
	r.T.Helper()
	var h registry.History
	r.Must("history", r.anyNode().Do(upkeep.HistoryCommand, upkeep.HistoryRequest{Edge: shop}, &h))
	has := func(e registry.Event) bool { return strings.Contains(strings.Join(e.Changes, "\n"), text) }
	if !slices.ContainsFunc(h.Events, has) {
		r.T.Errorf("the history lacks %q: %+v", text, h.Events)
	}
}

func (r *retailer) wantRefusal(err error, text string) {
	r.T.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		r.T.Fatalf("got %v, want %q", err, text)
	}
}

func (r *retailer) closeDown(shop string) error {
	return r.anyNode().Do(upkeep.RevokeSignedCommand, upkeep.SignedRevocation{Name: shop, Reason: "closed for good"}, &upkeep.Revocation{})
}

func TestRetirement_DeadComputerNeedsOneSentence(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		old := r.open("leeds")
		_, err := r.anyNode().Retire("leeds", false, "did not boot")
		r.wantRefusal(err, "is linked")
		old.Stop()
		time.Sleep(10 * time.Minute)
		token, err := r.anyNode().Retire("leeds", false, "did not boot")
		r.Must("replace", err)
		time.Sleep(10 * time.Minute)
		spare := r.Edge("", "spare")
		r.Must("join", spare.Join(token))
		r.sell(spare, "leeds")
		r.wantWell(spare)
		r.wantPast("leeds closed")
		r.wantHistory("leeds", "did not boot")

		old.Start()
		r.wantAlarm(health.RefusedDeviceRuns, "still dials")
		r.wantPast("leeds waiting")
	})
}

func TestRetirement_ShopClosesWithOneCommand(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		r.open("leeds").Stop()
		time.Sleep(5 * time.Second)
		r.Must("revoke", r.closeDown("leeds"))
		r.wantWell()
		r.wantPast("leeds closed")
		var report completeness.Report
		r.Must("reconcile", r.anyNode().Do(completeness.ReportCommand, completeness.Request{Until: time.Now()}, &report))
		for _, p := range report.Blocks[0].Shops[0].Periods {
			if p.Cause == completeness.Revoked && (p.Missing == nil || *p.Missing != 0) {
				r.T.Errorf("the sheet has no total, because the signed time is %+v", p)
			}
		}
		r.wantHistory("leeds", "closed for good")
		_, err := r.anyNode().Retire("leeds", true, "")
		r.wantRefusal(err, "may be stolen")
	})
}

func TestRetirement_PowerCutNeedsAListedGap(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		r.open("leeds").PowerCut()
		time.Sleep(10 * time.Minute)
		r.wantRefusal(r.closeDown("leeds"), "has not stopped cleanly")
		r.Must("revoke", r.anyNode().Do(upkeep.RevokeCommand, "leeds", &upkeep.Revocation{}))
		r.closeGaps("leeds", "without a final report")
		r.wantWell()
		r.wantHistory("leeds", `revoked or forgotten without a final report: "checked"`)
	})
}

func TestRetirement_CollectionEndsWithTheFarewell(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		old := r.open("leeds")
		token, err := r.anyNode().Retire("leeds", true, "")
		r.Must("replace", err)
		old.Stop() // before the join, so it may return
		spare := r.Edge("", "spare")
		r.Must("join", spare.Join(token))
		time.Sleep(time.Minute)
		old.Start()
		r.sell(old, "leeds")
		r.sell(spare, "leeds")
		r.wantWell(old, spare)
		old.Stop()
		r.wantList("leeds: step 15/0")
		r.wantPast("leeds complete")
		r.wantWell(spare)

		old.Start()
		r.wantAlarm(health.RefusedDeviceRuns, "still dials")
	})
}
