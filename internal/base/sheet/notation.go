package sheet

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Notation is one way of writing numbers or dates. It rewrites a cell in the standard way, such as
// 1234.5 or 2024-01-31 08:00:00. It returns "" for a cell that does not fit.
type Notation func(cell string) string

// Numbers finds out whether the columns have decimal points or decimal commas.
func (s *Sheet) Numbers(columns ...int) (Notation, error) {
	// Between commas, 1.234 leaves no doubt.
	usual := func(cell string) bool { return s.separator == ',' && !strings.Contains(cell, ",") }
	return s.choose(columns, DecimalPoint, DecimalComma, usual)
}

// Dates finds out whether the columns have the day or the month first. It fails if all their dates
// could also begin with a year of two digits.
func (s *Sheet) Dates(columns ...int) (Notation, error) {
	usual := func(cell string) bool { return strings.Contains(cell[:3], ".") }
	if doubt := s.shortYearFirst(columns, usual); doubt != "" {
		return nil, fmt.Errorf("the file is ambiguous: %s may begin with the year", doubt)
	}
	return s.choose(columns, DayFirst, MonthFirst, usual)
}

// shortYearFirst names the first cell such as 24-01-31, unless another date rules that order out.
func (s *Sheet) shortYearFirst(columns []int, usual func(cell string) bool) (place string) {
	for line, cells := range s.Rows() {
		for _, i := range columns {
			switch as := YearFirst(cells[i]); {
			case as == "" && DayFirst(cells[i])+MonthFirst(cells[i]) != "":
				return ""
			case as != "" && place == "" && as != date(cells[i]) && !usual(cells[i]):
				place = fmt.Sprintf("%.64q in line %d", cells[i], line)
			}
		}
	}
	return place
}

// choose returns the notation that some cell demands. It fails if cells demand both, or if none
// decides and the choice matters. usual says that a cell with two meanings is commonly meant as a.
func (s *Sheet) choose(columns []int, a, b Notation, usual func(cell string) bool) (Notation, error) {
	var onlyA, onlyB, doubt string // the first cell of each kind
	for line, cells := range s.Rows() {
		for _, i := range columns {
			place := func() string { return fmt.Sprintf("%.64q in line %d", cells[i], line) }
			switch asA, asB := a(cells[i]), b(cells[i]); {
			case asA == asB:
			case asB == "" && onlyA == "":
				onlyA = place()
			case asA == "" && onlyB == "":
				onlyB = place()
			case asA != "" && asB != "" && doubt == "" && !usual(cells[i]):
				doubt = fmt.Sprintf("%s may mean %s or %s", place(), asA, asB)
			}
		}
	}
	switch {
	case onlyA != "" && onlyB != "":
		return nil, fmt.Errorf("%s and %s are written in different ways", onlyA, onlyB)
	case onlyB != "":
		return b, nil
	case onlyA == "" && doubt != "":
		return nil, fmt.Errorf("the file is ambiguous: %s", doubt)
	}
	return a, nil
}

// DecimalPoint reads numbers such as 1,234.5, and DecimalComma such as 1.234,5. Both also take blanks
// and apostrophes between thousands.
func DecimalPoint(cell string) string { return number(cell, ".", ',') }

// DecimalComma is the counterpart of [DecimalPoint].
func DecimalComma(cell string) string { return number(cell, ",", '.') }

func number(cell, mark string, thousands rune) string {
	cell = strings.Replace(cell, "−", "-", 1)
	var exponent string
	if i := strings.IndexAny(cell, "eE"); i > 0 {
		cell, exponent = cell[:i], cell[i:]
	}
	unsigned := strings.TrimLeft(cell, "+-")
	sign := cell[:len(cell)-len(unsigned)]
	whole, fraction, hasMark := strings.Cut(unsigned, mark)
	whole = ungroup(whole, thousands)
	_, err := strconv.Atoi(cmp.Or(exponent, "e0")[1:])
	if err != nil || len(sign) > 1 || whole+fraction == "" || strings.Trim(whole+fraction, "0123456789") != "" {
		return ""
	}
	if hasMark && fraction != "" {
		whole = cmp.Or(whole, "0") + "." + fraction
	}
	return sign + whole + exponent
}

// ungroup removes the separators from digits in groups of three. It returns other text as it is.
func ungroup(text string, thousands rune) string {
	i := strings.IndexFunc(text, func(c rune) bool { return c == thousands || strings.ContainsRune(" '’\u00a0\u202f", c) })
	if i < 1 || i > 3 || text[0] == '0' {
		return text
	}
	groups := strings.Split(text, string([]rune(text[i:])[0]))
	for _, group := range groups[1:] {
		if len(group) != 3 {
			return text
		}
	}
	return strings.Join(groups, "")
}

// DayFirst reads dates such as 31/01/2024 8:00 and 31.01.24, and those that begin with the year or
// have the month's English name.
func DayFirst(cell string) string { return date(cell, "2 1 2006", "2 1 06") }

// MonthFirst is like [DayFirst] for dates such as 1/31/2024 8:00 AM.
func MonthFirst(cell string) string { return date(cell, "1 2 2006", "1 2 06") }

// YearFirst is like [DayFirst] for dates such as 24-01-31.
func YearFirst(cell string) string { return date(cell, "06 1 2") }

var dateParts = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\w{1,9})[-./ ]+(\w{1,9})[-./, ]+(\d{1,4})(?:[, T]+(\d[\d:.,]+)[ \x{202f}]?([AP]M)?)?$`)
})

func date(cell string, layouts ...string) string {
	if _, err := time.Parse(time.DateTime, cell); err == nil && cell[13] == ':' {
		return cell
	}
	m := dateParts().FindStringSubmatch(strings.ToUpper(cell))
	if m == nil {
		return ""
	}
	day, isDay := parseAny(strings.Join(m[1:4], " "), append(layouts, "2006 1 2", "2 Jan 2006", "2 Jan 06", "2 January 2006", "Jan 2 2006", "January 2 2006")...)
	clock, isClock := parseAny(m[4]+m[5], "15:04", "15:04:05", "3:04PM", "3:04:05PM", "")
	if !isDay || !isClock {
		return ""
	}
	return day.Format(time.DateOnly) + clock.Format(" 15:04:05.999999999")
}

func parseAny(text string, layouts ...string) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}
