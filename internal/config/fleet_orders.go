package config

import (
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
)

const acceptsOrders = `a list of { to: "cmd.{user}.>", within: "3d" }`

// ordersKey returns the key `orders` of a group.
func ordersKey(list *[]plan.Import) key {
	return key{names: []string{"orders"}, accepts: acceptsOrders, set: func(d *decoder, v value, _ string) {
		d.list(v, func(item value) { d.addOrders(item, list) })
	}}
}

func (d *decoder) addOrders(item value, list *[]plan.Import) {
	from := plan.DefaultOrdersFrom
	var o plan.Orders
	keys := []key{
		{names: []string{"from"}, accepts: `the beginning of a subject at the hub, such as "orders.{name}"`, set: prefixKey(&from)},
		{names: []string{"to"}, accepts: `a subject with {user} or {client}, such as "cmd.{user}.>"`, set: nonEmpty(&o.To)},
		{names: []string{"user"}, accepts: "the name of a user at the edge", set: nonEmpty(&o.User)},
		{names: []string{"within"}, accepts: `a duration such as "3d"`, set: planDurationKey(&o.Within, "")},
	}
	if !d.cleanBlock(item, keys) {
		return
	}
	im := plan.OrdersImport(from, o)
	switch {
	case o.Within == "":
		d.fail(item, "within is missing", "", `say how long an order may wait for its machine, as in within: "3d"`)
	case plan.BracedWord().MatchString(subject.Token(from, 0)):
		d.fail(item, "the first word of from names a stream, so it takes no placeholder", "", `write from: "orders.{name}"`)
	case slices.ContainsFunc(*list, im.Conflicts):
		d.fail(item, fmt.Sprintf("an earlier entry has the stream %s too", im.Stream), "", `give this one its own first word, as in from: "labels.{name}"`)
	default:
		d.failIf(item, d.expanded(im).Validate())
		*list = append(*list, im)
	}
}
