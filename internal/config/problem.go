package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem is one mistake in a configuration.
type Problem struct {
	File    string // as it was named on the command line or in an include
	Line    int    // 1-based; 0 if the mistake has no line
	Key     string // full path, such as jetstream.store_dir; may be empty
	What    string // what is wrong
	Accepts string // the accepted values; may be empty
	Remedy  string // what to do; may be empty

	// Serious marks a warning that a protection or a login is gone, probably by accident. It fails `status --check`.
	Serious bool
	// Drops marks a warning that a repeated block or list ends settings; see [Config.CheckRepeats].
	Drops bool
	// NoLink marks a warning that the edge cannot link to its hub. It fails `status --check` and /healthz/exports.
	NoLink bool
}

// String renders the problem in one line.
func (p *Problem) String() string {
	var b strings.Builder
	if p.File != "" {
		b.WriteString(p.File)
		if p.Line > 0 {
			fmt.Fprintf(&b, ":%d", p.Line)
		}
		b.WriteString(": ")
	}
	if p.Key != "" {
		b.WriteString(p.Key)
		b.WriteString(": ")
	}
	b.WriteString(p.What)
	if p.Accepts != "" {
		b.WriteString("; accepted: ")
		b.WriteString(p.Accepts)
	}
	if p.Remedy != "" {
		b.WriteString("; ")
		b.WriteString(p.Remedy)
	}
	return b.String()
}

// Error is every mistake that was found in a configuration, in file order.
type Error struct {
	Problems []*Problem
}

// Error renders one line per problem.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// sorted orders the problems by file and line, because the parser returns unordered maps.
func (e *Error) sorted() *Error {
	slices.SortStableFunc(e.Problems, func(a, b *Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Key, b.Key))
	})
	return e
}
