package config

import (
	"fmt"
	"strings"

	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
)

// HoursKey names the list of a fleet file that has the calendars.
const HoursKey = "hours"

// takeHours decodes the list, and removes it from the tree.
func (d *decoder) takeHours(top value, tree map[string]any) (list []hours.Entry) {
	if v, ok := takeKey(top, tree, HoursKey); ok {
		d.list(v, func(item value) { list = append(list, d.hoursEntry(item)) })
	}
	return list
}

func (d *decoder) hoursEntry(v value) (e hours.Entry) {
	zone := func(name string) (string, error) {
		zone, err := hours.ParseZone(name)
		if err != nil {
			return "", err
		}
		return zone.String(), nil
	}
	rules := func(text string) ([]string, error) { return append(e.Open, hours.Respell(text)), hours.Check(text) }
	var open func(d *decoder, v value, accepts string)
	open = func(d *decoder, v value, accepts string) { // a variable may hold a list
		if _, isList := v.raw.([]any); isList {
			d.list(v, func(item value) { open(d, item, accepts) })
		} else {
			parsedKey(&e.Open, rules)(d, v, accepts)
		}
	}
	isName := func(stream string) bool { return !strings.Contains(stream, "*") && !plan.HasPlaceholder(stream) }
	keys := []key{
		{names: []string{"edges"}, accepts: `a list of names and patterns, such as [depot, "store-*"]`, set: stringsKey(&e.Edges, nil)},
		{names: []string{"zone"}, accepts: `a time zone such as "Europe/London"`, set: parsedKey(&e.Zone, zone)},
		{names: []string{"open"}, accepts: `a list of rules such as "Mo-Sa 08:00-20:00"`, set: open},
		{names: []string{"close"}, accepts: "a list of the hub's streams, each by its name", set: streamListKey(&e.Close, isName)},
	}
	switch {
	case !d.cleanBlock(v, keys):
	case len(e.Edges) == 0:
		d.fail(v, "edges is missing or empty", "", `name the edges with these hours, or write edges: ["*"]`)
	case e.Zone == "":
		d.fail(v, "zone is missing", "", `add the shops' time zone, such as zone: "Europe/London"`)
	default:
		d.checkCalendar(v, e)
	}
	return e
}

// checkCalendar checks the rules of an entry together. A hidden rule is only a warning, because stored calendars may have one.
func (d *decoder) checkCalendar(v value, e hours.Entry) {
	calendar, err := e.Calendar()
	if err != nil {
		d.failIf(v, err)
		return
	}
	for _, rule := range calendar.UnsortedRules() {
		d.warn(v, fmt.Sprintf("in %q, a span begins before the one in front of it", rule), `use the 24-hour clock, and put the spans in order, as in "09:00-12:30,13:30-17:30"`)
	}
	for _, h := range calendar.HiddenRules() {
		remedy := `give each day all its hours in one rule, as in "Mo-Fr 08:00-13:00,15:00-18:00", and put exceptions last`
		if h.Special {
			remedy = "put special days after the usual week"
		}
		d.warn(v, fmt.Sprintf("%q has no effect, because later rules such as %q replace it", h.Rule, h.By), remedy)
	}
}
