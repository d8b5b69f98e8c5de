package config

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

func TestEveryExportSettingHasAKey(t *testing.T) {
	for field := range reflect.TypeFor[plan.ExportSettings]().Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); find(exportKeys(new(Export)), name) == nil {
			t.Errorf("exportKeys lacks %q, so an edge would refuse a plan with %s", name, field.Name)
		}
	}
}

// A plan's exports and their copy in joined.conf have the same meaning, or the same problems.
func TestPlanAndItsCopyAgree(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	odd := []string{"", "$HOME", ">", "a b", "a,b", `"`, `a\`, `\x41`, "}", "#", "//", "'", "7", "0d", "true", "none", "ü", "\t", "\n", "\b", "\x00", "\x7f", "\xff", "\u2028", "\ufffd"}
	pick := func(usual ...string) string {
		text := usual[r.IntN(len(usual))]
		if r.IntN(16) == 0 {
			return text[:r.IntN(2)*len(text)] + odd[r.IntN(len(odd))]
		}
		return text
	}
	accepted := 0
	for range 3000 {
		list := make([]plan.Export, 1+r.IntN(2))
		for i := range list {
			list[i] = plan.Export{
				Stream: pick("", "S"), To: pick("T", "U"),
				Prefix: pick("", "p"), Origin: r.IntN(2) == 0, Keep: plan.Duration(pick("", "7d", "168h", "90m")),
				OnFull: plan.OnFull(pick("", "reject")), Outbox: r.IntN(2) == 0, Priority: plan.Priority(pick("", "low", "Normal")),
				Schedule: plan.Schedule(pick("", "2:00-6:00")), Reduce: pick("", "", "changes", "every=60m"),
			}
			if list[i].Stream != "S" {
				list[i].Subjects = []string{pick("a.>", "b"), pick("a.b", "c")}[:r.IntN(3)]
			}
		}
		text := invite.ExportsConfig(list)
		_, want, wantErr := Joined("", []byte("hub { urls: [\"quic://localhost\"] }\n"+text))
		got, err := ParseExports(list)
		if err == nil {
			accepted++
		} else if (wantErr != nil || strings.Contains(fmt.Sprintf("%#v", list), `\xff`)) && strings.Contains(err.Error(), "cannot be written") {
			continue // the copy has a syntax error, or a replacement for bytes that no plan can carry
		}
		if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Fatalf("%sas a plan: %+v, %v\nas a file: %+v, %v", text, got, err, want, wantErr)
		}
	}
	if accepted < 300 {
		t.Errorf("only %d plans were valid", accepted)
	}
}
