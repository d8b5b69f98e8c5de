package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"petiole/internal/fleet/plan"
)

// entriesOf lists the flags whose entries each option applies to.
var entriesOf = func() map[string][]string {
	of := map[string][]string{"expect": {"export"}, "rate": nil, "monthly": nil, "linger": nil, "manage": nil, "hub-api": nil}
	for _, o := range plan.Options {
		of[flagOf(o)], _ = entryFlags(o.Kinds)
	}
	of["prefix"] = []string{"export", "up", "down"} // a broadcast has none
	return of
}()

func flagOf(o plan.Option) string { return strings.ReplaceAll(o.Key, "_", "-") }

// entryFlags returns the flags that name entries of these kinds, and what an error calls those entries.
func entryFlags(kinds plan.Kinds) (flags []string, noun string) {
	noun = "the entries of this command"
	add := func(kind plan.Kinds, name string, own ...string) {
		if kinds&kind != 0 {
			flags = append(flags, own...)
		}
		if kinds == kind {
			noun = name
		}
	}
	add(plan.OfExport, "exports", "export")
	add(plan.OfImport, "imports", "import")
	add(plan.OfLive, "live subjects", "up", "down", "broadcast")
	return flags, noun
}

// checkOptions refuses an option for which the command names no entry. Each command checks the prefix itself.
func (r *rightsFlags) checkOptions() error {
	if r.last.Inside && len(r.exports) == 0 {
		return errNoEntry("inside", plan.OfExport)
	}
	named := func(flag string) bool { return r.counts()[flag] > 0 }
	for o, v := range plan.OptionFields(&r.last) {
		if v.IsNil() || o.Key == "prefix" || slices.ContainsFunc(entriesOf[flagOf(o)], named) {
			continue
		}
		// A script may pass --protect=false or --keep none to every command.
		off := v.Elem().IsZero() || v.Elem().Interface() == plan.Off || v.Elem().Interface() == string(plan.NoKeep)
		if !off || r.flags.Lookup(flagOf(o)).Value.Type() == parsedType {
			return errNoEntry(flagOf(o), o.Kinds)
		}
	}
	return nil
}

// namedTogether lists the flags that share one error.
var namedTogether = [][]string{{"keep", "on-full", "outbox"}, {"duplicate-window", "inside"}, {"protect", "deliver"}}

func errNoEntry(flag string, kinds plan.Kinds) error {
	what := "--" + flag + " applies"
	for _, group := range namedTogether {
		if slices.Contains(group, flag) {
			what = joinFlags(group, "and") + " apply"
		}
	}
	flags, noun := entryFlags(kinds)
	return usage("%s to %s: name those with %s", what, noun, joinFlags(flags, "or"))
}

func joinFlags(flags []string, conjunction string) string {
	last := len(flags) - 1
	if last == 0 {
		return "--" + flags[0]
	}
	return "--" + strings.Join(flags[:last], ", --") + " " + conjunction + " --" + flags[last]
}

// optionFlag sets a pointer, which stays nil unless the flag is given.
type optionFlag[T any] struct {
	to    **T
	parse func(string) (T, error)
	typ   string
}

const parsedType = "value"

func parsedOption[T any](fl *pflag.FlagSet, to **T, name string, parse func(string) (T, error), usage string) {
	fl.Var(&optionFlag[T]{to, parse, parsedType}, name, usage)
}

func textOption(fl *pflag.FlagSet, to **string, name, usage string) {
	fl.Var(&optionFlag[string]{to, func(text string) (string, error) { return text, nil }, "string"}, name, usage)
}

func boolOption(fl *pflag.FlagSet, to **bool, name, usage string) {
	fl.VarPF(&optionFlag[bool]{to, strconv.ParseBool, "bool"}, name, "", usage).NoOptDefVal = "true"
}

func (*optionFlag[T]) String() string { return "" }
func (f *optionFlag[T]) Type() string { return f.typ }

func (f *optionFlag[T]) Set(text string) error {
	v, err := f.parse(text)
	*f.to = &v
	return err
}

// isSet reports whether an option is given, and not zero.
func isSet[T comparable](option *T) bool {
	var zero T
	return option != nil && *option != zero
}
