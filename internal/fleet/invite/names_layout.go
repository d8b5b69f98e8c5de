package invite

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// Layout says how [ReadNames] has read a file. It has to guess, so a person should see that.
type Layout struct {
	Above int // the rows skipped before the header "name", or 1 for a heading such as "Store"

	column int
	header row   // zero if there is none
	rows   []row // those after the header
}

func (l Layout) String() string {
	if l.header.line == 0 {
		return fmt.Sprintf("took column %d, and found no header", l.column+1)
	}
	return fmt.Sprintf("took column %d, and skipped line %d (%.64q) as a header", l.column+1, l.header.line, l.header.cell(l.column))
}

// Doubts returns the reasons to think that the guess is wrong, with their remedies.
func (l Layout) Doubts() (doubts []string) {
	const remedy = "head the right column with `name`, and revoke wrong invitations"
	top := l.header
	if top.line == 0 {
		top = l.rows[0]
		if l.firstDiffers() {
			doubts = append(doubts, fmt.Sprintf("line %d looks unlike the others, but %.64q counts as an edge; if it is a header, %s", top.line, top.cell(0), remedy))
		}
	}
	for i, cell := range top.cells {
		if (i != l.column || l.header.line == 0) && strings.Contains(strings.ToLower(cell), "name") {
			return append(doubts, fmt.Sprintf("line %d has %.64q in column %d; if that is the heading of the names, %s", top.line, top.cell(i), i+1, remedy))
		}
	}
	return doubts
}

// firstDiffers reports whether all later rows share a trait in some column, and the first row does not.
func (l Layout) firstDiffers() bool {
	isSign := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	traits := []func(string) bool{
		func(cell string) bool { return strings.ContainsFunc(cell, unicode.IsDigit) },
		func(cell string) bool { return strings.ContainsFunc(cell, unicode.IsUpper) },
		func(cell string) bool { return strings.ContainsFunc(cell, unicode.IsLower) },
		func(cell string) bool { return strings.IndexFunc(cell, isSign) == 0 },
	}
	for column := range l.rows[0].cells {
		for _, has := range traits {
			first := has(l.rows[0].cell(column))
			if len(l.rows) > 1 && !slices.ContainsFunc(l.rows[1:], func(r row) bool { return has(r.cell(column)) == first }) {
				return true
			}
		}
	}
	return false
}
