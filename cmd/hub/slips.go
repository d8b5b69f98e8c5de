package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/input"
)

// warn prints a line for each value of the flags that is almost surely a slip.
func (r *rightsFlags) warn(cmd *cobra.Command) {
	warn := func(flag string, slip *input.Slip) {
		if slip != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s: %s; %s\n", cmd.Root().Name(), flag, slip.What(), flagRemedy(slip))
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, isOption := entriesOf[f.Name]
		if given := r.order.values(f.Name); isOption && len(given) > 1 && !r.order.paired(f.Name) {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --%s is given as %q, and the last one counts for all entries; give entries with other options their own `hub edges set`\n",
				cmd.Root().Name(), f.Name, given)
		}
	})
	subjects := func(flag string, items []string) {
		for _, item := range items {
			warn(flag, input.CheckPermission(item))
		}
	}
	stream := func(flag, name string) {
		if bare := input.Unquote(name); bare != name {
			warn(flag, &input.Slip{Typed: name, Why: "has quotes, which count as part of the stream's name", Meant: []string{bare}})
			return
		}
		warn(flag, input.CheckStreams(name))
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
		if list := strings.Join(x.Subjects, ","); len(x.Subjects) > 1 && !strings.ContainsAny(list, ".*>") {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --export: %q is a list of subjects, not of streams; to export streams, repeat the flag for each\n", cmd.Root().Name(), list)
		}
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
	for _, typed := range r.publish {
		warn("--publish", input.CheckHubRight(typed))
	}
	subjects("--subscribe", r.subscribe)
	imports("--import", r.imports)
	imports("--read", r.read)
	for _, prefix := range r.order.values("prefix") {
		warn("--prefix", input.CheckPrefix(prefix))
	}
}

// flagRemedy is [input.Slip.Remedy] for a flag, which has no syntax for every list.
func flagRemedy(s *input.Slip) string {
	if len(s.Meant) == 1 {
		return s.Remedy()
	}
	return "repeat the flag for each of " + strings.Join(s.Meant, ", ")
}
