package cli

import (
	"cmp"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"petiole/node"
)

// ScreenWidth is the most columns that output for a terminal takes.
const ScreenWidth = 100

// minWidth is the width of the narrowest terminal to which output adapts.
const minWidth = 40

// ScreenVariable is 1 if the launcher copies a release's output to a terminal. See also [TerminalVariable].
const ScreenVariable = "PETIOLE_SCREEN"

// OnScreen reports whether a person reads a command's output. If not, its layout must stay as released.
func OnScreen(out io.Writer) bool { return IsTerminal(out) || os.Getenv(ScreenVariable) == "1" }

// Fit prints the text of write, with its lines folded to the terminal. It does so also if write fails.
func Fit(out io.Writer, write func(io.Writer) error) error {
	var text, folded strings.Builder
	result := write(node.AdviceWriter{Writer: &text}) // packaged names make lines longer
	if w, ok := out.(node.AdviceWriter); ok {
		out = w.Writer
	}
	columns := columnsOf(out)
	for line := range strings.Lines(text.String()) {
		folded.WriteString(fold(strings.TrimRight(line, " \n"), columns) + "\n")
	}
	_, err := io.WriteString(out, folded.String())
	return cmp.Or(result, err)
}

// columnsOf returns the width of the terminal that shows out, up to [ScreenWidth].
func columnsOf(out io.Writer) int {
	if os.Getenv(ScreenVariable) == "1" { // out is the launcher's pipe
		out = os.Stdin
	}
	if f, ok := out.(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns >= minWidth {
			return min(columns, ScreenWidth)
		}
	}
	return ScreenWidth
}

// fold breaks a line between words, and continues it below its last cell. It never breaks a word or a command
// in backticks, because people copy those.
func fold(line string, columns int) string {
	width := utf8.RuneCountInString
	if width(line) <= columns {
		return line
	}
	indent := 4
	if i := strings.LastIndex(line[:columns*2/3], "  "); i > 0 {
		indent = width(line[:i]) + 2
	}
	var folded strings.Builder
	column := 0
	for _, word := range regexp.MustCompile(" *(?:`[^`]*`|[^ ])+").FindAllString(line, -1) {
		if column > 0 && column+width(word) > columns {
			word = strings.TrimLeft(word, " ")
			column = max(min(indent, columns-width(word)), 2)
			folded.WriteString("\n" + strings.Repeat(" ", column))
		}
		folded.WriteString(word)
		column += width(word)
	}
	return folded.String()
}
