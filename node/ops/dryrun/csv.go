package dryrun

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/sheet"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/rule"
)

// CSV says how rows become readings. Its fields are the flags of `export try`, which errors name.
type CSV struct {
	Subject string // a token such as {sensor} stands for that column
	Time    string // the column with a row's arrival; default: the rule's time field
	Value   string // the column that is the whole payload; default: a JSON object of all columns
	Zone    string // of the Time column
	Decimal string // a key of decimals
	Dates   string // a key of dates
}

// The notations that flags can choose. Without a flag, the file must show which one it has.
var (
	decimals = map[string]sheet.Notation{"point": sheet.DecimalPoint, "comma": sheet.DecimalComma}
	dates    = map[string]sheet.Notation{"dmy": sheet.DayFirst, "mdy": sheet.MonthFirst, "ymd": sheet.YearFirst}
)

// Files is a dry run on CSV files.
type Files struct {
	*Run
	CSV
	zone    *time.Location
	tokens  []string // of the subject
	numbers []string // the columns to read as numbers
	times   []string // the columns to read as times
	wanted  []string // all columns that a file must have
	clock   int64    // the latest time so far
}

// NewFiles checks that the options suit the rule, and starts a dry run.
func NewFiles(r *rule.Rule, o CSV, show uint) (*Files, error) {
	o.Time, o.Subject = cmp.Or(o.Time, r.Time.Name()), cmp.Or(o.Subject, "readings")
	if err := o.check(r); err != nil {
		return nil, err
	}
	zone, err := rule.ParseZone(cmp.Or(o.Zone, "UTC"))
	if err != nil {
		return nil, fmt.Errorf("--time-zone: %w", err)
	}
	fs := &Files{Run: New(flatten(*r), show), CSV: o, zone: zone, tokens: strings.Split(o.Subject, ".")}
	fs.report.Rule = r.String()
	if o.Zone == "" && strings.EqualFold(o.Time, r.Time.Name()) {
		fs.zone = r.Zone
	} else if o.Zone == "" && r.Zone != time.UTC {
		fs.note("times without an offset in column %q count as UTC; --time-zone changes that", o.Time)
	}
	fs.numbers, fs.times = named(o.Value), named(o.Time, r.Time.Name())
	for _, path := range r.Fields {
		fs.numbers = append(fs.numbers, path.Name())
	}
	for _, token := range fs.tokens {
		fs.wanted = append(fs.wanted, named(placeholder(token))...)
	}
	fs.wanted = slices.Concat(fs.wanted, fs.times, fs.numbers, named(r.By.Name()))
	return fs, nil
}

func (o *CSV) check(r *rule.Rule) error {
	switch {
	case r.Read.HasTags():
		return fmt.Errorf("read=%s needs whole messages, not rows; record some, and use --jsonl FILE", r.Read)
	case o.Value != "" && r.Fields != nil:
		return errors.New("with --value a row is a bare number, which has no fields; leave out --value, or fields=")
	case o.Value == "" && r.Fields == nil && needsNumbers(r):
		return errors.New("name the column of the numbers: --value COLUMN if devices send bare numbers, or fields=COLUMN in the rule if they send JSON")
	case o.Time == "" && needsArrivals(r):
		return errors.New("the rule depends on when readings arrive; name that column with --time COLUMN")
	case o.Decimal != "" && decimals[o.Decimal] == nil:
		return errors.New("--decimal takes point or comma")
	case o.Dates != "" && dates[o.Dates] == nil:
		return errors.New("--dates takes dmy, mdy or ymd")
	case o.Zone != "" && r.Time != nil && strings.EqualFold(o.Time, r.Time.Name()) && o.Zone != r.Zone.String():
		return fmt.Errorf("the rule itself reads the column %q; write zone=%s in the rule, in place of --time-zone", o.Time, o.Zone)
	}
	for token := range strings.SplitSeq(o.Subject, ".") {
		if placeholder(token) == "" && (!subject.ValidLiteral(token) || strings.ContainsAny(token, "{}")) {
			return fmt.Errorf("--subject %q is not the subject of a message; write one such as plant.m1.temp or plant.{COLUMN}.temp", o.Subject)
		}
	}
	if err := r.CheckSubject(o.Subject); err != nil {
		return fmt.Errorf("%w, or give the rows another --subject", err)
	}
	return nil
}

// named drops empty and repeated names.
func named(names ...string) []string {
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

// placeholder returns the column that a token such as {sensor} stands for, or "".
func placeholder(token string) string {
	if strings.HasPrefix(token, "{") && strings.HasSuffix(token, "}") {
		return token[1 : len(token)-1]
	}
	return ""
}

// flatten makes the path a.b find the column "a.b", because a row has no nested objects.
func flatten(r rule.Rule) *rule.Rule {
	flat := func(p rule.Path) rule.Path {
		if p == nil {
			return nil
		}
		return rule.Path{p.Name()}
	}
	r.Time, r.By, r.Fields = flat(r.Time), flat(r.By), slices.Clone(r.Fields)
	for i, path := range r.Fields {
		r.Fields[i] = flat(path)
	}
	return &r
}
