package plan

import (
	"reflect"
	"strings"
	"testing"

	"petiole/internal/fleet/reduce/rule"
)

// An edge on trial applies and saves each plan, so its fallback must read them all. Version 0.4.0, the
// oldest fallback, knows these settings. A release that adds one, or a new value of one, must refuse such
// a plan during a trial as its fallback would, or raise the manifest's `from`.
func TestFallbackKnowsAllSettings(t *testing.T) {
	for typ, want := range map[reflect.Type]string{
		reflect.TypeFor[Plan]():      "Exports Imports Live Manage HubAPI Budget Changed",
		reflect.TypeFor[Export]():    "Subjects Stream To Prefix Origin Keep OnFull Outbox Priority Schedule Reduce",
		reflect.TypeFor[Import]():    "Stream Filter Priority Schedule MaxBytes",
		reflect.TypeFor[Live]():      "Up Down Broadcast Prefix Priority NoRetain",
		reflect.TypeFor[Budget]():    "Rate Monthly",
		reflect.TypeFor[rule.Rule](): "Fields Changes Deadband Heartbeat Every Stats Time Wait By Tokens Zone",
	} {
		var names []string
		for _, field := range reflect.VisibleFields(typ) {
			if !field.Anonymous {
				names = append(names, field.Name)
			}
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%v has %s, and a fallback knows %s", typ, got, want)
		}
	}
}
