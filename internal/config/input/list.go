package input

import (
	"encoding/csv"
	"strings"
)

// ListFlag collects the items of a flag that may be repeated. Commas and line ends separate them. An
// item in double quotes may contain commas, and so may the braces of "hr.{pay,bonus}".
type ListFlag []string

func (*ListFlag) String() string { return "" }

// Type names the kind of value in a help text.
func (*ListFlag) Type() string { return "strings" }

// Set adds the items of one occurrence of the flag.
func (l *ListFlag) Set(text string) error {
	// Hide the commas between braces from the reader.
	text = alternatives().ReplaceAllStringFunc(text, func(s string) string { return strings.ReplaceAll(s, ",", "\x00") })
	r := csv.NewReader(strings.NewReader(text))
	r.TrimLeadingSpace, r.FieldsPerRecord = true, -1
	lines, err := r.ReadAll()
	for _, items := range lines {
		for _, item := range items {
			*l = append(*l, strings.ReplaceAll(strings.TrimSpace(item), "\x00", ","))
		}
	}
	return err
}
