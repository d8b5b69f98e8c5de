package devices

import (
	"encoding/json"
	"errors"
	"iter"
	"reflect"
	"testing"

	"petiole/hub/internal/introduced"
	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
)

// lacking returns [SharedOptions.Require] for a cluster that lacks a protocol until *err is nil.
func lacking(protocol int, err *error) func(int) error {
	return func(needed int) error {
		if needed < protocol {
			return nil
		}
		return *err
	}
}

func TestNewOptionsWaitForAllNodes(t *testing.T) {
	r := Rights{Plan: plan.Plan{Exports: make([]plan.Export, 1), Imports: make([]plan.Import, 1), Live: make([]plan.Live, 1)}}
	older := errors.New("upgrade b")
	check := func(protocol int) error {
		b := &Registry{replica: &replica{SharedOptions: SharedOptions{Require: lacking(protocol+1, &older)}}}
		return b.fieldsReady("shop", &Rights{}, &r)
	}
	for _, fields := range []iter.Seq2[plan.Option, reflect.Value]{
		plan.OptionFields(&r.Exports[0].ExportSettings), plan.OptionFields(&r.Imports[0]), plan.OptionFields(&r.Live[0]),
	} {
		for o, v := range fields {
			if o.Since == plan.Version04 {
				continue
			}
			for _, sample := range []string{`true`, `"1h"`, `1`} {
				_ = json.Unmarshal([]byte(sample), v.Addr().Interface()) // one of them fits
			}
			refused(t, check((o.Since - 1).Release().Protocol), o.Key+": upgrade b")
			if err := check(o.Since.Release().Protocol); err != nil {
				t.Error(err)
			}
			v.SetZero()
		}
	}
}

func TestExportDefaultsWaitForAllNodes(t *testing.T) {
	older := errors.New("upgrade b")
	r := &Registry{replica: &replica{SharedOptions: SharedOptions{Require: lacking(introduced.ExportDefaults, &older)}}}
	refused(t, r.defaultsReady(plan.Recommended()), "export_defaults: upgrade b")
	if err := r.defaultsReady(plan.ExportDefaults{}); err != nil {
		t.Error(err)
	}
}

func TestHoursWaitForAllNodes(t *testing.T) {
	older := errors.New("upgrade b")
	r := &Registry{replica: &replica{SharedOptions: SharedOptions{Require: lacking(introduced.Hours, &older)}}}
	refused(t, r.hoursReady(make([]hours.Entry, 1)), "hours: upgrade b")
	refused(t, r.pauseReady(fleet.Profile{Signed: fleet.Signature{Reason: "refit"}}), "pause: upgrade b")
	refused(t, r.fieldsReady("shop", &Rights{}, &Rights{Expect: map[string]plan.Expect{"": {Open: true}}}), "expect: upgrade b")
	if err := errors.Join(r.hoursReady(nil), r.pauseReady(fleet.Profile{Paused: true})); err != nil {
		t.Error(err)
	}
}
