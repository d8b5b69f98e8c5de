package plan

import (
	"reflect"
	"strings"
	"testing"

	"petiole/internal/fleet/reduce/rule"
)

// Version 0.4.0, the oldest fallback of an edge on trial, knows these settings. [Plan.Beyond] must name each
// other one, and each new value of one.
func TestFallbackKnowsAllSettings(t *testing.T) {
	for typ, want := range map[reflect.Type]string{
		reflect.TypeFor[Plan]():      "Exports Imports Live Manage HubAPI Budget Changed",
		reflect.TypeFor[Export]():    "Subjects Stream To Prefix Origin Keep OnFull Outbox Priority Schedule Reduce",
		reflect.TypeFor[Import]():    "Stream Filter Priority Schedule MaxBytes",
		reflect.TypeFor[Live]():      "Up Down Broadcast Prefix Priority NoRetain",
		reflect.TypeFor[Budget]():    "Rate Monthly",
		reflect.TypeFor[rule.Rule](): "Fields By Changes Deadband Heartbeat Every Stats Time Wait Tokens Zone",
	} {
		var names []string
		for _, field := range reflect.VisibleFields(typ) {
			if !field.Anonymous && !isBeyond(typ, field) {
				names = append(names, field.Name)
			}
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%v has %s, and a fallback knows %s", typ, got, want)
		}
	}
}

// isBeyond reports whether a value in that field of a plan or its entries makes a plan too new for 0.4.
func isBeyond(typ reflect.Type, field reflect.StructField) bool {
	if typ == reflect.TypeFor[rule.Rule]() {
		word := map[string]string{"Read": "read=json", "Layout": "read=list:a,b,c", "Shifts": "shifts=06:00", "Wrap": "stats=increase wrap=256", "Hold": "hold=1h"}[field.Name]
		text, _ := ParseRule("every=1d " + word)
		return (&Plan{Exports: []Export{{ExportSettings: ExportSettings{Reduce: text}}}}).Beyond(Version04) == "read"
	}
	entry := reflect.New(typ).Elem()
	switch v := entry.FieldByIndex(field.Index); v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	default:
		if o, ok := v.Addr().Interface().(*Orders); ok {
			o.Within = "1d"
		}
	}
	var p Plan
	switch e := entry.Interface().(type) {
	case Plan:
		p = e
	case Export:
		p.Exports = []Export{e}
	case Import:
		p.Imports = []Import{e}
	}
	return p.Beyond(Version04) != ""
}
