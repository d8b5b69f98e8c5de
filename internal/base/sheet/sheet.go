// Package sheet reads CSV files as spreadsheets save them: with any common separator and encoding,
// a title above the header, empty rows, and a country's way of writing numbers and dates.
package sheet

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"petiole/internal/base/saved"
	"petiole/internal/base/spelling"
)

const (
	maxTitleRows = 100
	maxColumns   = 1000
)

// Sheet is a table with named columns.
type Sheet struct {
	Header      []string
	Windows1252 bool // the file is not Unicode, so its encoding is a guess

	text       string
	separator  rune
	headerLine int
}

// Open finds the table in a file. Its header is the row that has most of the wanted columns.
func Open(in io.Reader, wanted []string) (*Sheet, error) {
	data, err := readAll(in)
	if err != nil {
		return nil, err
	}
	s := &Sheet{separator: ','}
	if err := s.decode(data); err != nil {
		return nil, err
	}
	s.findHeader(wanted)
	if err := s.checkLengths(); err != nil {
		return nil, cmp.Or(s.checkQuotes(), err)
	}
	switch {
	case s.Header == nil:
		return nil, errors.New("the file is empty")
	case len(s.Header) > maxColumns:
		return nil, fmt.Errorf("the file has more than %d columns", maxColumns)
	}
	for _, name := range wanted {
		if _, err := s.Column(name); err != nil {
			return nil, err
		}
	}
	for line, cells := range s.records(s.separator) {
		if line > s.headerLine && len(cells) > len(s.Header) && filled(cells[len(s.Header):]) > 0 {
			return nil, fmt.Errorf("line %d has %d cells, but the header in line %d has %d; put double quotes around cells that contain %q", line, len(cells), s.headerLine, len(s.Header), s.separator)
		}
	}
	return s, s.checkQuotes()
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

func (s *Sheet) decode(file []byte) error {
	text := saved.Text(file)
	begins := func(mark string) bool { return bytes.HasPrefix(text, []byte(mark)) }
	switch {
	case begins("PK\x03\x04"), begins("\xd0\xcf\x11\xe0"), begins("\x1f\x8b"):
		return errors.New("the file is a workbook or an archive; save or unpack it as CSV")
	case saved.HasZeros(text):
		return saved.ErrZeros
	case !utf8.Valid(text):
		text = saved.FromWindows1252(text)
		s.Windows1252 = true
	}
	s.text = lineEnds.Replace(string(text))
	return nil
}

// findHeader tries each separator. Of rows with equally many wanted columns, the first widest wins.
func (s *Sheet) findHeader(wanted []string) {
	var best []int
	for _, separator := range ";\t,|" {
		for line, cells := range s.records(separator) {
			if line > maxTitleRows && best != nil {
				break
			}
			cells = cells[:min(len(cells), maxColumns+1)] // enough to refuse it
			score := []int{0, 0}
			for _, name := range wanted {
				score[0] += min(1, len(matches(cells, name, fold)))
			}
			for _, cell := range cells {
				if strings.ContainsFunc(cell, unicode.IsLetter) {
					score[1]++
				}
			}
			if slices.Compare(score, best) > 0 {
				best, s.Header, s.separator, s.headerLine = score, cells, separator, line
			}
		}
	}
}

// checkQuotes refuses an unclosed quote, which would swallow rows. It allows one as in: 12" pizza.
func (s *Sheet) checkQuotes() error {
	for r := s.reader(s.separator); ; {
		_, err := r.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if errors.Is(err, errLongRow) {
			return err
		}
		if e, ok := errors.AsType[*csv.ParseError](err); ok && errors.Is(e, csv.ErrQuote) && e.Line >= s.headerLine {
			return fmt.Errorf("line %d has a cell that begins with a double quote, but does not end with one", e.StartLine)
		}
	}
}

// records yields the line and the trimmed cells of each row that is not empty.
func (s *Sheet) records(separator rune) iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		r := s.reader(separator)
		r.LazyQuotes = true // so the only errors are the end and a long row
		for cells, err := r.Read(); err == nil; cells, err = r.Read() {
			for i := range cells {
				cells[i] = strings.TrimSpace(cells[i])
			}
			if line, _ := r.FieldPos(0); filled(cells) > 0 && !yield(line, cells) {
				return
			}
		}
	}
}

func filled(cells []string) (n int) {
	for _, cell := range cells {
		n += min(1, len(cell))
	}
	return n
}

// Rows yields each row below the header, with its line and one cell for each column. It skips
// empty rows, and the repeated headers of joined files.
func (s *Sheet) Rows() iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		for line, cells := range s.records(s.separator) {
			row := make([]string, len(s.Header))
			copy(row, cells)
			if line > s.headerLine && !slices.Equal(row, s.Header) && !yield(line, row) {
				return
			}
		}
	}
}

// Column returns the index of a column. If none has just that name, it ignores case, blanks,
// hyphens and underscores.
func (s *Sheet) Column(name string) (int, error) {
	found := matches(s.Header, name, strings.TrimSpace)
	if found == nil {
		found = matches(s.Header, name, fold)
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return 0, fmt.Errorf("columns %d and %d are both named %q; rename one", found[0]+1, found[1]+1, name)
	}
	if near := spelling.Nearest(name, s.Header); near != "" {
		return 0, fmt.Errorf("there is no column %q; did you mean %q?", name, near)
	}
	return 0, fmt.Errorf("there is no column %q; line %d has: %.300s", name, s.headerLine, strings.Join(s.Header, ", "))
}

func matches(cells []string, name string, normal func(string) string) (found []int) {
	name = normal(name)
	for i, cell := range cells {
		if normal(cell) == name {
			found = append(found, i)
		}
	}
	return found
}

func fold(name string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsSpace(c) || c == '_' || c == '-' {
			return -1
		}
		return unicode.ToLower(c)
	}, name)
}
