package page_test

import (
	"net/http"
	"strings"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/testkit/sample"
	"petiole/node/ops/page"
)

func TestInventoryIsNotPublic(t *testing.T) {
	f := sample.New("small")
	for name, c := range map[string]struct {
		page.Options
		logsIn, want bool
	}{
		"public":            {page.Options{Public: true}, false, false},
		"public with staff": {page.Options{Public: true, Login: &gate{}}, false, false},
		"staff":             {page.Options{Public: true, Login: &gate{}}, true, true},
		"locked":            {page.Options{Login: &gate{}}, false, false},
		"logged in":         {page.Options{Login: &gate{}}, true, true},
		"loopback":          {page.Options{Login: &gate{}, Local: true}, false, true},
	} {
		c.Report, c.Inventory = func() (fleet.Report, bool) { return f.Report(sample.Start) }, f.Inventory
		h := page.New(c.Options)
		var session func(*http.Request)
		if c.logsIn {
			session = in(t, h)
		}
		for path, text := range map[string]string{"/inventory.json": "billing", "/fleet.json": `"inventory":true`} {
			if got := strings.Contains(ask(h, "GET", path, "", session).Body.String(), text); got != c.want {
				t.Errorf("%s: %s has %s: %v", name, path, text, got)
			}
		}
	}
}
