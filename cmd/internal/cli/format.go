package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"petiole/internal/base/escape"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// WriteJSON prints v as indented JSON.
func WriteJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(escape.JSON(w))
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// rate formats a rate per second. Low rates keep one decimal, so that they do not show as 0.
func rate(perSecond float64) string {
	if perSecond < 9.95 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return fmt.Sprintf("%.0f", perSecond)
}

// count formats a number with the singular or plural of a noun.
func count(n uint64, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Bytes formats a size with a binary unit, such as "1.5 KiB".
func Bytes(n uint64) string {
	const units = "KMGTPE"
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	f, i := float64(n)/1024, 0
	for f >= 1024 && i < len(units)-1 {
		f, i = f/1024, i+1
	}
	return fmt.Sprintf("%.1f %ciB", f, units[i])
}

// IsTerminal reports whether a command's output goes to a terminal.
func IsTerminal(out io.Writer) bool {
	if w, ok := out.(node.AdviceWriter); ok {
		out = w.Writer
	}
	f, ok := out.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// TerminalVariable is 1 if root has given the command at a terminal. A release that the launcher runs for
// root sees only pipes.
const TerminalVariable = "PETIOLE_TERMINAL"

// WriteLines prints indented lines of untrusted text.
func WriteLines(out io.Writer, indent string, lines []string) {
	for _, line := range lines {
		fmt.Fprintln(out, indent+escape.Line(line))
	}
}

// WriteRefusals prints the refused parts of a plan under a heading, if there are any.
func WriteRefusals(out io.Writer, heading string, refused []plan.Refusal) {
	if len(refused) > 0 {
		fmt.Fprintln(out, heading)
	}
	for _, r := range refused {
		fmt.Fprintln(out, "  "+escape.Line(r.Entry+": "+r.Reason))
	}
}
