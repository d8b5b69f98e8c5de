package page_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"petiole/internal/fleet/completeness"
	"petiole/internal/testkit/sample"
	"petiole/node/ops/page"
)

func TestCalendarData(t *testing.T) { synctest.Test(t, testCalendarData) }

func testCalendarData(t *testing.T) {
	const month = "/periods.json?from=2026-02-08T00:00:00Z&to=2026-03-11T00:00:00Z"
	runs := 0
	h := page.New(page.Options{Login: &staff{}, Commands: &page.Commands{
		On: func() bool { return false },
		Run: func(_ context.Context, name string, request []byte) (any, error) {
			var req completeness.Request
			if runs++; json.Unmarshal(request, &req) != nil || name != completeness.ReportCommand || req.Fresh {
				t.Errorf("the page runs %s %s", name, request)
			}
			return sample.New("big").Periods(req.Interval), nil
		},
	}})
	if w := ask(h, "GET", month, "", nil); w.Code != http.StatusUnauthorized {
		t.Errorf("without a login: %d", w.Code)
	}
	session := in(t, h)
	for _, bad := range []string{"/periods.json", strings.Replace(month, "02-08", "01-08", 1), strings.Replace(month, "02-08", "04-08", 1)} {
		if w := ask(h, "GET", bad, "", session); w.Code != http.StatusBadRequest {
			t.Errorf("%s: %d", bad, w.Code)
		}
	}
	if w := ask(h, "GET", month, "", session); !strings.Contains(w.Body.String(), completeness.Replaced.Text()) {
		t.Errorf("%d %.200s", w.Code, w.Body)
	}
	w := ask(h, "GET", month, "", func(r *http.Request) { session(r); r.Header.Set("Accept-Encoding", "gzip") })
	if w.Code != http.StatusOK || w.Body.Len() > 50_000 || runs != 1 {
		t.Errorf("status %d, %d bytes for 2,000 shops, %d commands", w.Code, w.Body.Len(), runs)
	}
	if w := ask(page.New(page.Options{}), "GET", month, "", nil); w.Code != http.StatusNotFound {
		t.Errorf("at an edge: %d", w.Code)
	}
}
