// Package script reads, writes and shrinks the scripts of a random test. A script has one step a line:
//
//	# a comment
//	sell at=shop2 count=50
//	cut way=up for=20s
package script

import (
	"fmt"
	"slices"
	"strings"
)

// Arg is a named value. Neither part has spaces.
type Arg struct{ Key, Value string }

// Step is a verb with the arguments that differ from its defaults.
type Step struct {
	Verb string
	Args []Arg
}

func (s Step) String() string {
	words := []string{s.Verb}
	for _, a := range s.Args {
		words = append(words, a.Key+"="+a.Value)
	}
	return strings.Join(words, " ")
}

// History is a list of steps. It stays valid without any of its steps or arguments.
type History []Step

func (h History) String() string {
	var b strings.Builder
	for _, s := range h {
		fmt.Fprintln(&b, s)
	}
	return b.String()
}

// Find returns the first step with that verb.
func (h History) Find(verb string) (Step, bool) {
	if i := slices.IndexFunc(h, func(s Step) bool { return s.Verb == verb }); i >= 0 {
		return h[i], true
	}
	return Step{}, false
}

// Parse reads what [History.String] writes. It skips comments and empty lines.
func Parse(text string) (h History, _ error) {
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		s := Step{Verb: words[0]}
		for _, word := range words[1:] {
			key, value, ok := strings.Cut(word, "=")
			if !ok {
				return nil, fmt.Errorf("line %d: %q has no value: write KEY=VALUE", i+1, word)
			}
			s.Args = append(s.Args, Arg{key, value})
		}
		h = append(h, s)
	}
	return h, nil
}

// Shrink removes steps and arguments from h as long as it still fails.
func Shrink(h History, fails func(History) bool) History {
	for {
		before := len(h.String())
		h = reduce(h, fails)
		for i := range h {
			with := func(args []Arg) History {
				next := slices.Clone(h)
				next[i].Args = args
				return next
			}
			h = with(reduce(h[i].Args, func(args []Arg) bool { return fails(with(args)) }))
		}
		if len(h.String()) == before {
			return h
		}
	}
}

// reduce removes ever shorter runs of elements, from the end first.
func reduce[S ~[]E, E any](list S, fails func(S) bool) S {
	for n := (len(list) + 1) / 2; n > 0; n /= 2 {
		for end := len(list); end > 0; end -= n {
			if next := slices.Concat(list[:max(end-n, 0)], list[end:]); fails(next) {
				list = next
			}
		}
	}
	return list
}
