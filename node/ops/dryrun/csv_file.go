package dryrun

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/base/decimal"
	"petiole/internal/base/sheet"
	"petiole/internal/fleet/rule"
	"petiole/sync/reduce"
)

// file turns the rows of one CSV file into readings.
type file struct {
	*Files
	name         string
	sheet        *sheet.Sheet
	column       map[string]int // the index of each wanted column
	members      []string       // each column's name in a payload
	number, date sheet.Notation

	rows                      int // that became readings
	untimed, early, noNumbers oddCells
}

// oddCells counts the cells that a note is about, and names the first.
type oddCells struct {
	count int
	first string
}

func (o *oddCells) add(line int, cell string) {
	if o.count == 0 {
		o.first = fmt.Sprintf("%.64q in line %d", cell, line)
	}
	o.count++
}

// Read takes the rows of a file. A row arrives at the latest time so far, as it would in a stream.
func (fs *Files) Read(name string, in io.Reader) error {
	f := &file{Files: fs, name: name, column: map[string]int{}}
	if err := f.open(in); err != nil {
		return err
	}
	for line, cells := range f.sheet.Rows() {
		if err := f.addRow(line, cells); err != nil {
			return err
		}
	}
	return f.judge()
}

func (f *file) open(in io.Reader) (err error) {
	f.sheet, err = sheet.Open(in, f.wanted)
	if err != nil {
		return err
	}
	if f.sheet.Windows1252 {
		f.note("%s is not UTF-8, and was read as Windows-1252; if names look wrong, save it as UTF-8", f.name)
	}
	f.members = slices.Clone(f.sheet.Header)
	for _, name := range f.wanted {
		i, _ := f.sheet.Column(name) // Open has found it
		if f.members[i] != name && f.Value == "" {
			f.note("%s: column %q was taken as %q; in real readings the name must be exact", f.name, f.sheet.Header[i], name)
		}
		f.column[name], f.members[i] = i, name
	}
	f.number, err = f.notation(decimals[f.Decimal], f.sheet.Numbers, f.numbers)
	if err != nil {
		return fmt.Errorf("%w; choose with --decimal point or --decimal comma", err)
	}
	f.date, err = f.notation(dates[f.Dates], f.sheet.Dates, f.times)
	if err != nil {
		return fmt.Errorf("%w; choose with --dates dmy, mdy or ymd", err)
	}
	return nil
}

func (f *file) notation(chosen sheet.Notation, detect func(...int) (sheet.Notation, error), names []string) (sheet.Notation, error) {
	if chosen != nil {
		return chosen, nil
	}
	var columns []int
	for _, name := range names {
		columns = append(columns, f.column[name])
	}
	return detect(columns...)
}

func (f *file) addRow(line int, cells []string) error {
	for _, name := range f.times {
		cell := &cells[f.column[name]]
		*cell = cmp.Or(f.date(*cell), *cell)
	}
	if f.Time != "" {
		cell := cells[f.column[f.Time]]
		t, ok := reduce.ParseTimeNear([]byte(cell), f.zone, f.clock)
		if !ok { // such as a row of units or of totals
			f.untimed.add(line, cell)
			return nil
		}
		if t < f.clock {
			f.early.add(line, cell)
		}
		f.clock = max(f.clock, t)
	}
	for _, name := range f.numbers {
		cell := &cells[f.column[name]]
		if n := f.number(*cell); n != "" {
			*cell = n
		} else if !f.canUse(*cell) {
			f.noNumbers.add(line, *cell)
		}
	}
	f.rows++
	m := reduce.Reading{Seq: f.report.Readings.Msgs + 1, Time: f.clock, Subject: f.subject(cells), Data: f.payload(cells)}
	f.add(m, f.name+", line", uint64(line))
	return nil
}

// canUse reports whether the rule reads a cell as a number or a boolean.
func (f *file) canUse(cell string) bool {
	if f.reducer.Rule().Read == rule.Strict {
		return isNumber(cell)
	}
	_, ok := reduce.NumberOrBoolean([]byte(cell))
	return ok
}

func isNumber(cell string) bool {
	_, ok := decimal.Parse([]byte(cell))
	return ok
}

// breaksToken matches the characters that a cell cannot bring into one token of a subject.
func breaksToken(c rune) bool { return unicode.IsSpace(c) || strings.ContainsRune(".*>", c) }

func (f *file) subject(cells []string) string {
	tokens := slices.Clone(f.tokens)
	for i, token := range tokens {
		if name := placeholder(token); name != "" {
			tokens[i] = cmp.Or(strings.Join(strings.FieldsFunc(cells[f.column[name]], breaksToken), "_"), "_")
		}
	}
	return strings.Join(tokens, ".")
}

func (f *file) payload(cells []string) []byte {
	if f.Value != "" {
		return []byte(cells[f.column[f.Value]])
	}
	b := append(make([]byte, 0, 256), '{')
	for i, cell := range cells {
		if f.members[i] == "" {
			continue
		}
		b = append(reduce.AppendString(b, f.members[i]), ':')
		if cell == "" || isNumber(cell) && json.Valid([]byte(cell)) {
			b = append(b, cmp.Or(cell, "null")...)
		} else {
			b = reduce.AppendString(b, cell)
		}
		b = append(b, ',')
	}
	return append(b[:len(b)-1], '}')
}

// judge notes the odd rows. It fails if they make the outcome meaningless.
func (f *file) judge() error {
	r := f.reducer.Rule()
	switch {
	case f.untimed.count > f.rows:
		return fmt.Errorf("column %q has %s, which is no date and time; save times as 2024-01-31 08:00:00", f.Time, f.untimed.first)
	case f.rows == 0:
		return errors.New("there are no rows below the header")
	case f.early.count*2 >= f.rows && r.Time == nil:
		return fmt.Errorf("%d of %d rows are older than an earlier row, first %s; sort rows and files by time, oldest first", f.early.count, f.rows, f.early.first)
	}
	note := func(what string, o oddCells) {
		if o.count > 0 {
			f.note("%s: %s: %d, first %s", f.name, what, o.count, o.first)
		}
	}
	note("rows left out because they have no time", f.untimed)
	note("rows out of order, which arrive at the latest time before them", f.early)
	if needsNumbers(r) {
		note("cells that hold no number", f.noNumbers)
	}
	return nil
}
