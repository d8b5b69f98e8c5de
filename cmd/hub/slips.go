package main

import (
	"encoding/csv"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/internal/input"
	"petiole/internal/plan"
)

// listFlag collects the comma-separated items of a flag that may be repeated. An item in double
// quotes may contain commas.
type listFlag []string

func (*listFlag) String() string { return "" }
func (*listFlag) Type() string   { return "strings" }

func (l *listFlag) Set(text string) error {
	if text == "" {
		return nil
	}
	r := csv.NewReader(strings.NewReader(text))
	r.TrimLeadingSpace = true
	items, err := r.Read()
	for _, item := range items {
		*l = append(*l, strings.TrimSpace(item))
	}
	return err
}

// warn prints a line for each value of the flags that is almost surely a slip.
func (r *rightsFlags) warn(cmd *cobra.Command) {
	warn := func(flag string, slip *input.Slip) {
		if slip != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s: %v\n", cmd.Root().Name(), flag, slip)
		}
	}
	subjects := func(flag string, items []string) {
		for _, item := range items {
			s, _, _ := strings.Cut(item, " ") // a queue group may follow
			warn(flag, input.CheckSubject(s))
		}
	}
	stream := func(flag, name string) {
		if bare := input.Unquote(name); bare != name {
			warn(flag, &input.Slip{Typed: name, Why: "has quotes, which count as part of the stream's name", Meant: []string{bare}})
		}
	}
	imports := func(flag string, items []string) {
		for _, item := range items {
			i := plan.ParseImport(item)
			stream(flag, i.Stream)
			warn(flag, config.FilterSlip(i))
		}
	}
	for _, x := range r.exports {
		subjects("--export", x.Subjects)
		warn("--export", input.CheckSubject(x.Stream)) // "plant/#" has no dot, so it counts as a stream
		stream("--export", x.To)
	}
	for _, name := range r.streams {
		stream("--streams", name)
	}
	subjects("--up", r.up)
	subjects("--down", r.down)
	subjects("--broadcast", r.broadcast)
	subjects("--publish", r.publish)
	subjects("--subscribe", r.subscribe)
	imports("--import", r.imports)
	imports("--read", r.read)
	warn("--prefix", input.CheckPrefix(r.prefix))
}
