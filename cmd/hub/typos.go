package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

// warn prints a line for each value of the flags that is almost surely a typo.
func (r *rightsFlags) warn(cmd *cobra.Command) {
	warn := func(flag string, typo *input.Typo) {
		if typo != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s: %s; %s\n", cmd.Root().Name(), flag, typo.What(), flagRemedy(typo))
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
			warn(flag, &input.Typo{Typed: name, Why: "has quotes, which count as part of the stream's name", Meant: []string{bare}})
			return
		}
		warn(flag, input.CheckStreams(name))
	}
	imports := func(flag string, items []string) {
		for _, item := range items {
			i := plan.ParseImport(item)
			stream(flag, i.Stream)
			warn(flag, config.FilterTypo(i))
		}
	}
	options := r.options()
	completed := options.Complete(registry.Rights{Exports: r.exports})
	for i, x := range r.exports {
		if len(completed.Exports[i].Subjects) < len(x.Subjects) {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --export: %s\n", cmd.Root().Name(), plan.OmittedParent(x.Parent()))
		}
		stream("--export", x.To)
	}
	for _, x := range withoutTopics(r.order, "export", r.exports) {
		subjects("--export", x.Subjects)
		if list := strings.Join(x.Subjects, ","); len(x.Subjects) > 1 && !strings.ContainsAny(list, ".*>") {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --export: %q is a list of subjects, not of streams; to export streams, repeat the flag for each\n", cmd.Root().Name(), list)
		}
		warn("--export", input.CheckSubject(x.Stream)) // "plant/#" has no dot, so it counts as a stream
	}
	for _, name := range r.streams {
		stream("--streams", name)
	}
	subjects("--up", withoutTopics(r.order, "up", r.up))
	subjects("--down", withoutTopics(r.order, "down", r.down))
	subjects("--broadcast", withoutTopics(r.order, "broadcast", r.broadcast))
	subjects("--publish", r.publish)
	for _, typed := range r.publish {
		warn("--publish", input.CheckHubRight(typed))
	}
	subjects("--subscribe", r.subscribe)
	imports("--import", r.imports)
	imports("--read", r.read)
	for _, text := range r.order.values("reduce") {
		if typo := rule.Typo(text); typo != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --reduce: %s\n", cmd.Root().Name(), typo)
		}
	}
	for _, prefix := range r.order.values("prefix") {
		warn("--prefix", input.CheckPrefix(prefix))
	}
}

// withoutTopics returns those entries of a flag that do not come from "topic FILTER", which has no typos.
func withoutTopics[E any](order flagOrder, flag string, entries []E) (typed []E) {
	for _, f := range order {
		if f.name != flag {
			continue
		}
		if _, isTopic := input.CutTopic(f.text); !isTopic {
			typed = append(typed, entries[:f.entries]...)
		}
		entries = entries[f.entries:]
	}
	return typed
}

// flagRemedy is [input.Typo.Remedy] for a flag, which has no syntax for every list.
func flagRemedy(s *input.Typo) string {
	if len(s.Meant) == 1 {
		return s.Remedy()
	}
	return "repeat the flag for each of " + strings.Join(s.Meant, ", ")
}
