package sink

import (
	"testing"

	"petiole/internal/fleet/completeness"
)

func TestPeriodsShowOmissions(t *testing.T) {
	const mistyped = "complete 2 waiting:mistyped_target"
	of := func(cause completeness.Cause, stream string) []completeness.Omission {
		return []completeness.Omission{{Edge: "ely", Stream: stream, Cause: cause, Since: hour(2)}}
	}
	for name, run := range map[string]func(o *oneShop){
		"the rows vanish with it, also after a refill": func(o *oneShop) {
			o.at(3, mistyped)
			o.coverage = coverage{Digest: newPosition}
			o.sheet, o.omissions = o.verified(), nil
			o.at(4, "")
		},
		"a silent cluster does not end it": func(o *oneShop) {
			o.at(3, mistyped)
			o.omissions, o.silent = nil, map[string]string{"us": "cut"}
			o.at(4, mistyped)
		},
		"the edge's book inherits no complete time": func(o *oneShop) {
			o.at(3, mistyped)
			o.omissions = nil
			o.at(4, "gap:export_ended 4 waiting", marked("pc", 4, finding(0, 4, completeness.Gap, completeness.ExportEnded)))
		},
		"it concerns another stream": func(o *oneShop) {
			o.omissions = of(completeness.MistypedTarget, "STOCK")
			o.at(3, "")
		},
		"a mistyped source takes final time back": func(o *oneShop) {
			o.at(3, "complete 3 waiting", marked("pc", 3))
			o.omissions = of(completeness.MistypedSource, "")
			o.at(4, "complete 2 waiting:mistyped_source 4 waiting", marked("pc", 4))
			o.omissions = nil
			o.at(5, "complete 5 waiting", marked("pc", 5))
		},
	} {
		t.Run(name, func(t *testing.T) {
			neighbour := sheet{periods: Periods{"hull": {{State: completeness.Waiting}}}}
			run(&oneShop{T: t, sheet: neighbour, omissions: of(completeness.MistypedTarget, "")})
		})
	}
}
