package registry

import (
	"strings"
	"testing"
)

func TestEditsOfNestedExports(t *testing.T) {
	const nested = "export plant.>=PLANT (except plant.vib.>)|export plant.vib.>=VIB"
	start, err := (&Edit{Entries: exports("plant.vib.>=VIB"), Inside: true}).Apply("gw", exports("plant.>=PLANT"))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		edit Edit
		want string
	}{
		"again":            {Edit{Entries: exports("plant.vib.>=VIB"), Inside: true}, nested},
		"both again":       {Edit{Entries: exports("plant.>=PLANT", "plant.vib.>=VIB")}, nested},
		"wide option":      {Edit{Entries: exports("plant.>=PLANT"), Keep: new("1d")}, "export plant.>=PLANT (except plant.vib.>, keep 1d)|export plant.vib.>=VIB"},
		"narrow option":    {Edit{Entries: exports("plant.vib.>=VIB"), Keep: new("1d")}, nested + " (keep 1d)"},
		"wide target":      {Edit{Entries: exports("plant.>=NEW")}, "export plant.vib.>=VIB|export plant.>=NEW (except plant.vib.>)"},
		"narrow target":    {Edit{Entries: exports("plant.vib.>=NEW")}, "export plant.>=PLANT (except plant.vib.>)|export plant.vib.>=NEW"},
		"deeper":           {Edit{Entries: exports("plant.vib.x=X"), Inside: true}, nested + " (except plant.vib.x)|export plant.vib.x=X"},
		"without the flag": {Edit{Entries: exports("plant.oven=OVEN")}, "export plant.vib.>=VIB|export plant.oven=OVEN"},
		"removed":          {Edit{Entries: exports("plant.vib.>=VIB"), Remove: true}, "export plant.>=PLANT (except plant.vib.>)"},
		"removed inside":   {Edit{Entries: exports("plant.vib.>=VIB"), Remove: true, Inside: true}, "export plant.>=PLANT"},
		"given back":       {Edit{Entries: exports("plant.vib.>=PLANT"), Inside: true}, "export plant.>=PLANT"},
	} {
		next, err := c.edit.Apply("gw", start)
		if got := strings.Join(next.Plan.Lines(), "|"); got != c.want || err != nil {
			t.Errorf("%s: %s, %v", name, got, err)
		}
	}
}
