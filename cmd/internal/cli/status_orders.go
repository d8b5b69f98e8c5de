package cli

import (
	"cmp"
	"fmt"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// writeOrderRows counts a hub's open orders, and says why orders wait at an edge.
func writeOrderRows(row rowWriter, st *admin.Status) {
	for _, o := range st.Orders {
		text := "unknown"
		if o.Known {
			text = fmt.Sprintf("%s open, %s of them undelivered", fleet.Number(o.Open), fleet.Number(o.Undelivered))
		}
		row("orders "+accounts.Label(o.Account, o.Stream), "%s", text)
	}
	for _, d := range st.Dispatch {
		text := fleet.Number(d.Waiting) + " waiting"
		if d.Overdue > 0 {
			text += ", " + fleet.Number(d.Overdue) + " overdue"
		}
		if why := cmp.Or(d.Error, d.Held); why != "" {
			text += "; none is offered, because " + why
		}
		row("orders "+d.Stream, "%s", text)
		for _, w := range d.Addressees {
			row("", "%s: %s", fleet.Plural(w.Orders, "order", "orders"), w)
		}
	}
}
