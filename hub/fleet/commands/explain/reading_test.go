package explain

import (
	"strings"
	"testing"

	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

func TestWhySaysHowToReadExports(t *testing.T) {
	shop := fleet.Edge{Exports: []fleet.Export{{Subjects: []string{"pos.>"}, To: "SALES"}, {Stream: "LOG", To: "LOGS"}}}
	for q, exported := range map[admin.WhyRequest]bool{
		{Subject: "pos.1"}: true, {Subject: "store-42.pos.1"}: true, {Subject: "stock.1"}: false, {Subject: "pos.1", Account: "OTHER"}: false,
	} {
		paths := exportPaths([]fleet.Edge{shop, shop}, func(string) []admin.Step { return nil }, nil, q)
		if exported != (len(paths) == 1) || exported && (len(paths[0].Steps) != 1 || !strings.Contains(paths[0].Steps[0].Detail, "nats sub --stream SALES")) {
			t.Errorf("%+v: %+v", q, paths)
		}
	}
}

func TestWhyNamesAFailingExport(t *testing.T) {
	steps := pausedExports(&fleet.Edge{Exports: []fleet.Export{{Stream: "POS", To: "SALES", Error: "it is sealed"}, {Stream: "LOG", To: "LOGS"}}}, "x")
	if len(steps) != 1 || steps[0].Reached || !strings.Contains(steps[0].Detail, "it is sealed") {
		t.Errorf("%+v", steps)
	}
}
