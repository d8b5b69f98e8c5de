package plan

import (
	"math"
	"reflect"
	"testing"
	"time"
)

var allSettings = ExportSettings{
	Prefix: "p", Origin: true, Keep: "168h", OnFull: Reject, Outbox: true, Priority: Low, Schedule: "22:00-06:00", Reduce: "changes",
}

// Hub and edge compare a plan's hash, so every version must encode the same bytes.
func TestExportSettingsKeepTheirTexts(t *testing.T) {
	const (
		encoded = `{"exports":[{"stream":"S","to":"T","prefix":"p","origin":true,"keep":"168h","on_full":"reject","outbox":true,` +
			`"priority":"low","schedule":"22:00-06:00","reduce":"changes"}]}`
		line = "export S=T (prefix p, origin, keep 168h, on_full reject, outbox, priority low, schedule 22:00-06:00, reduce 'changes')"
	)
	p := Plan{Exports: []Export{{Stream: "S", To: "T", ExportSettings: allSettings}}}
	if string(p.Encode()) != encoded || p.Lines()[0] != line {
		t.Errorf("the plan is %s, shown as %q", p.Encode(), p.Lines())
	}
}

func TestExportSettingsCombine(t *testing.T) {
	few, want := ExportSettings{Keep: "1h", Priority: Low}, allSettings
	want.Keep = "1h"
	if got := few.Or(allSettings); !reflect.DeepEqual(got, want) {
		t.Errorf("Or is %+v", got)
	}
	if got := allSettings.Common(few); !reflect.DeepEqual(got, ExportSettings{Priority: Low}) {
		t.Errorf("Common is %+v", got)
	}
}

func TestDurationKeepsItsValue(t *testing.T) {
	const day = 24 * time.Hour
	for _, d := range []time.Duration{0, time.Second + 1, 36 * time.Hour, 7 * day, -day, 65535 * day, 65536 * day, math.MaxInt64} {
		if text := DurationOf(d); text.Value() != d {
			t.Errorf("%v became %q, which is %v", d, text, text.Value())
		}
	}
}
