package main

import (
	"maps"
	"slices"

	"github.com/spf13/pflag"
)

// flagOrder has the entries and options of a command line in their order. If each entry is followed by exactly
// one value of an option, it gets that value. Otherwise all get the last.
type flagOrder []givenFlag

type givenFlag struct {
	name, text string
	entries    int // how many it has added, because a flag may take a list
}

// watch records the flags as they are parsed. counts returns the number of entries so far, by flag.
func (o *flagOrder) watch(flags *pflag.FlagSet, counts func() map[string]int) {
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(entriesOf)), maps.Keys(counts())) {
		f := flags.Lookup(name)
		value := f.Value
		f.DefValue = "" // the help would not know the zero value of a wrapped flag
		f.Value = watchedFlag{value, func(text string) error {
			before := counts()[name]
			err := value.Set(text)
			*o = append(*o, givenFlag{name, text, counts()[name] - before})
			return err
		}}
	}
}

type watchedFlag struct {
	pflag.Value
	set func(string) error
}

func (f watchedFlag) Set(text string) error { return f.set(text) }

// values returns the distinct values of a flag.
func (o flagOrder) values(name string) (list []string) {
	for _, f := range o {
		if f.name == name && !slices.Contains(list, f.text) {
			list = append(list, f.text)
		}
	}
	return list
}

// paired reports whether an option has several values, and exactly one follows each entry that it applies to.
func (o flagOrder) paired(option string) bool {
	awaited := false
	for _, f := range o {
		if isOption := f.name == option; isOption || slices.Contains(entriesOf[option], f.name) {
			if isOption != awaited {
				return false
			}
			awaited = !awaited
		}
	}
	return !awaited && len(o.values(option)) > 1
}

// byEntry returns the options of each entry of these flags, or nil if none is paired with them.
func (o flagOrder) byEntry(flags ...string) (list []map[string]string) {
	differ := false
	for _, flag := range flags {
		for i, entry := range o {
			if entry.name != flag {
				continue
			}
			options := map[string]string{}
			for _, f := range o {
				if len(entriesOf[f.name]) > 0 {
					options[f.name] = f.text
				}
			}
			for name := range options {
				if slices.Contains(entriesOf[name], flag) && o.paired(name) {
					own := i + slices.IndexFunc(o[i:], func(f givenFlag) bool { return f.name == name })
					options[name], differ = o[own].text, true
				}
			}
			list = append(list, slices.Repeat([]map[string]string{options}, entry.entries)...)
		}
	}
	if !differ {
		return nil
	}
	return list
}
