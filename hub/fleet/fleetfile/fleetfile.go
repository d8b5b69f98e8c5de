// Package fleetfile converts between the groups of a fleet and the file that describes them.
package fleetfile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

// File is the content of a fleet file.
type File struct {
	Groups    []registry.Group `json:"groups"`
	Positions []string         `json:"positions,omitempty"` // file and line of each group
	Hours     []hours.Entry    `json:"hours,omitempty"`
	// Secrets has the texts of the secrets' files, by name. They go to the hub, and nowhere else.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// Position names the group with index i in a message.
func (f *File) Position(i int) string {
	if i < len(f.Positions) {
		return f.Positions[i]
	}
	return fmt.Sprintf("group %d", i+1)
}

// Read reads a file. Every error is a *[config.Error].
func Read(path string) (f File, warnings []*config.Problem, _ error) {
	loaded, warnings, err := config.LoadFleet(path)
	f.Hours, f.Secrets = loaded.Hours, loaded.Secrets
	for _, g := range loaded.Groups {
		rights := registry.Rights{Account: g.Account, Streams: g.Streams, Plan: g.Plan, Extra: g.Extra, Prefix: g.Prefix, Expect: g.Expect}
		f.Groups, f.Positions = append(f.Groups, registry.Group{Edges: g.Edges, Rights: rights}), append(f.Positions, g.Position)
	}
	return f, warnings, err
}

// Format returns the file for groups. The first own of them are not among the stored groups.
func Format(groups []registry.Group, own int) string {
	var b strings.Builder
	b.WriteString("# The first group that matches an edge gives it its whole plan. In `edges`, * matches any characters.\n" +
		"# {name} is the edge's name, and {n} the number that ends it.\ngroups: [\n")
	for i := range groups {
		switch {
		case i == 0 && own > 0:
			b.WriteString("  # These edges match no stored group, or differ from theirs.\n")
		case i == own && own > 0:
			b.WriteString("  # The stored groups.\n")
		}
		b.WriteString("  {\n    " + strings.Join(groupLines(&groups[i]), "\n    ") + "\n  }\n")
	}
	return b.String() + "]\n"
}

// FormatHours returns the text that follows the groups, which is empty without entries.
func FormatHours(list []hours.Entry) string {
	if len(list) == 0 {
		return ""
	}
	var text strings.Builder
	text.WriteString("\n# The first entry that matches an edge gives it its opening hours.\n" + config.HoursKey + ": [\n")
	for _, e := range list {
		fmt.Fprintf(&text, "  {\n    edges: %s\n    zone: %s\n    open: %s\n", literal(e.Edges), literal(e.Zone), literal(e.Open))
		if len(e.Close) > 0 {
			text.WriteString("    close: " + literal(e.Close) + "\n")
		}
		text.WriteString("  }\n")
	}
	return text.String() + "]\n"
}

func groupLines(g *registry.Group) (lines []string) {
	r := g.Essence()
	orders := r.OrderImports()
	r.Plan = r.WithoutOrders()
	add := func(key, value string) {
		if !slices.Contains([]string{`""`, "[]", "{  }"}, value) {
			lines = append(lines, key+": "+value)
		}
	}
	add("edges", literal(g.Edges))
	add("account", literal(r.Account))
	add("exports", entries(r.Exports, func(x plan.Export) string { return block(x, exportExtras{r.Expect[x.To]}) }))
	add("imports", entries(r.Imports, func(i plan.Import) string { return block(i) }))
	add("orders", entries(orders, ordersBlock))
	add("live", entries(r.Live, func(l plan.Live) string { return block(l) }))
	add("expect", literal(r.Expect[""]))
	add("link", block(link{r.Manage, r.HubAPI, r.Budget.Rate, r.Budget.Monthly, r.Linger}))
	add("streams", literal(r.Streams))
	add("publish", literal(r.Extra.Publish.Allow))
	add("subscribe", literal(r.Extra.Subscribe.Allow))
	var read []string
	for _, i := range r.Extra.Read {
		read = append(read, i.String())
	}
	add("read", literal(read))
	return append(lines, clientsLines(&r.Plan)...)
}

// ordersBlock returns the entry of `orders` for an import.
func ordersBlock(im plan.Import) string {
	var start struct {
		From string `json:"from"`
	}
	if im.From() != plan.DefaultOrdersFrom {
		start.From = im.From()
	}
	return block(start, im.Orders)
}

// link is the block of that name.
type link struct {
	Manage  bool          `json:"manage"`
	HubAPI  bool          `json:"hub_api"`
	Rate    plan.Rate     `json:"rate"`
	Monthly plan.Volume   `json:"monthly"`
	Linger  plan.Duration `json:"linger"`
}

// exportExtras has the keys of an export that its plan cannot express.
type exportExtras struct {
	Expect plan.Expect `json:"expect"`
}

// entries returns a list with one entry on each line.
func entries[E any](list []E, format func(E) string) string {
	var lines []string
	for _, e := range list {
		lines = append(lines, format(e))
	}
	return bracket(lines)
}

func bracket(lines []string) string {
	if len(lines) <= 1 {
		return "[" + cmp.Or(lines...) + "]"
	}
	return "[\n      " + strings.Join(lines, "\n      ") + "\n    ]"
}

// block returns one block with the settings of all parts.
func block(parts ...any) string {
	var pairs []string
	for _, part := range parts {
		for key, value := range registry.Settings(part) {
			pairs = append(pairs, key+": "+literal(value))
		}
	}
	return "{ " + strings.Join(pairs, ", ") + " }"
}

// lineWidth is where a list of names continues on the next line.
const lineWidth = 100

func literal(value any) string {
	switch v := value.(type) {
	case []string:
		var lines []string
		for _, item := range v {
			if last := len(lines) - 1; last >= 0 && len(lines[last]) < lineWidth {
				lines[last] += ", " + literal(item)
			} else {
				lines = append(lines, literal(item))
			}
		}
		return bracket(lines)
	case plan.Rate:
		value = exact(v, plan.ParseRate, "bit/s")
	case plan.Volume:
		value = exact(v, plan.ParseSize, "B")
	case plan.Expect:
		value = ""
		if v.Within > 0 {
			value = v.String()
		}
	}
	return invite.Literal(value)
}

// exact returns the usual text of an amount, unless that is rounded.
func exact[T ~int64](amount T, parse func(string) (T, error), unit string) string {
	text := fmt.Sprint(amount)
	if back, _ := parse(text); back != amount {
		return fmt.Sprintf("%d %s", int64(amount), unit)
	}
	return text
}
