package hours

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/fleet/localtime"
)

// This file reads a subset of OpenStreetMap's opening_hours, as specified in version 0.7:
//
//	rules    = rule { ";" rule }
//	rule     = ( "24/7" | [ dates [":"] ] [ weekdays ] [ spans ] ) [ "open" | "off" | "closed" ]
//	dates    = range { "," range }
//	range    = [ year ] month [ day ] [ "-" ( [ year ] month [ day ] | day ) ]
//	weekdays = weekday [ "-" weekday ] { "," weekday [ "-" weekday ] }
//	spans    = time "-" time { "," time "-" time }
//
// [Respell] first turns other spellings into it. Each error has the form "cause; remedy".

// maxText limits one text of rules, in bytes.
const maxText = 8 << 10

var token = lazyregexp.New(`24/7|\d\d?:\d\d|\d+|\pL+|\|\||\S`)

// unsupported names the forms of the specification that the subset lacks, by their first token.
var unsupported = map[string]string{
	"ph":      `public holidays (PH) are not supported; write their dates, such as "Dec 25-26 off"`,
	"sh":      `school holidays (SH) are not supported; write their dates, such as "2027 Jul 24-Sep 01 off"`,
	"easter":  `the movable date easter is not supported; write it for each year, such as "2027 Mar 28 off"`,
	"week":    `numbers of weeks are not supported; write dates, such as "2027 Aug 02-15 off"`,
	"dawn":    variableTimes,
	"sunrise": variableTimes,
	"sunset":  variableTimes,
	"dusk":    variableTimes,
	"unknown": `the state unknown is not supported; write hours, or "off"`,
	"[":       `numbered weekdays, such as Su[1], are not supported; write their dates`,
	"+":       `open ends and offsets (+) are not supported; write both ends, such as "18:00-23:00"`,
	"/":       `repeats (/) are not supported; write each date or span`,
	"||":      `fallback rules (||) are not supported; write the usual hours first, and the exceptions after a semicolon`,
	`"`:       `comments are not supported; put them after a # outside the text`,
}

const variableTimes = `variable times, such as sunrise, are not supported; write times such as "08:00-20:00"`

// Check returns an error unless text has only valid rules.
func Check(text string) error {
	_, err := parseRules(text)
	return err
}

func parseRules(text string) (rules []rule, _ error) {
	text = Respell(text)
	if len(text) > maxText {
		return nil, fmt.Errorf("it has more than %d bytes; remove the rules of past years", maxText)
	}
	for part := range strings.SplitSeq(strings.ReplaceAll(text, "–", "-"), ";") {
		p := parser{tokens: token().FindAllString(part, -1)}
		for _, t := range p.tokens {
			if why := unsupported[strings.ToLower(t)]; why != "" {
				return nil, errors.New(why)
			}
		}
		if len(p.tokens) == 0 {
			continue
		}
		r := p.rule()
		if p.err != nil {
			return nil, p.err
		}
		r.text = strings.TrimSpace(part)
		rules = append(rules, r)
	}
	if len(rules) == 0 {
		return nil, errors.New(`it has no rule; write one such as "Mo-Sa 08:00-20:00"`)
	}
	return rules, nil
}

// parser reads one rule. It drops the remaining tokens at its first error.
type parser struct {
	tokens []string
	err    error
}

func (p *parser) fail(format string, args ...any) {
	p.tokens, p.err = nil, cmp.Or(p.err, fmt.Errorf(format, args...))
}

func (p *parser) unexpected() {
	const example = `write rules such as "Mo-Fr 08:00-20:00", "Dec 25-26 off" or "2027 Mar 29 off"`
	if len(p.tokens) == 0 {
		p.fail("a rule ends too early; %s", example)
	} else {
		p.fail("%.40q is unknown or out of place; %s", p.tokens[0], example)
	}
}

// peek returns the token after the next n, or "".
func (p *parser) peek(n int) string {
	if n >= len(p.tokens) {
		return ""
	}
	return p.tokens[n]
}

func (p *parser) next() (t string) {
	t = p.peek(0)
	if t != "" {
		p.tokens = p.tokens[1:]
	}
	return t
}

// take skips the next token if it is word.
func (p *parser) take(word string) bool { return strings.EqualFold(p.peek(0), word) && p.next() != "" }

// list reads items with commas between them, while the next token begins one. It reports whether there was any.
func (p *parser) list(begins func(token string) bool, item func()) bool {
	if !begins(p.peek(0)) {
		return false
	}
	for item(); p.peek(0) == "," && begins(p.peek(1)); item() {
		p.next()
	}
	return true
}

func (p *parser) rule() (r rule) {
	if !p.take("24/7") {
		if p.list(func(t string) bool { return isYear(t) || monthOf(t) > 0 }, func() { r.dates = append(r.dates, p.dateRange()) }) {
			p.take(":")
		}
		p.list(isWeekday, func() { r.weekdays |= p.weekdays() })
		p.list(isTime, func() { r.spans = append(r.spans, p.span()) })
	}
	r.weekdays = cmp.Or(r.weekdays, localtime.EveryDay)
	byStart := func(a, b span) int { return a.from - b.from }
	r.unsorted = !slices.IsSortedFunc(r.spans, byStart)
	slices.SortFunc(r.spans, byStart)
	shut := p.take("off") || p.take("closed")
	if !shut {
		p.take("open")
	}
	yearless := func(d dateRange) bool { return d.first.year == 0 }
	switch {
	case p.peek(0) == "," && isDay(p.peek(1)):
		p.fail(`a day in a list lacks its month; write "Dec 24,Dec 31"`)
	case p.peek(0) == "," && (shut || len(r.spans) > 0):
		p.fail(`additional rules (after a comma) are not supported; give each day all its hours in one rule, as in "Mo-Fr 08:00-13:00,15:00-18:00; Sa 09:00-12:00"`)
	case len(p.tokens) > 0:
		p.unexpected()
	case shut && len(r.spans) > 0:
		p.fail(`"off" after times is not supported; write the open hours of those days, such as "We 08:00-12:00,14:00-20:00"`)
	case len(r.dates) > 0 && !yearless(r.dates[0]) && slices.ContainsFunc(r.dates, yearless):
		p.fail(`a year before a list of dates is ambiguous; give each date its year, or its own rule`)
	case !shut && len(r.spans) == 0:
		r.spans = []span{{0, minutesPerDay}}
	}
	return r
}

func isNumber(t string) bool { return t != "" && strings.Trim(t, "0123456789") == "" }
func isYear(t string) bool   { return isNumber(t) && len(t) == 4 && t >= "1900" }
func isDay(t string) bool    { return isNumber(t) && len(t) <= 2 }
func isTime(t string) bool   { return len(t) > 1 && strings.Contains(t, ":") }

func number(t string) int {
	n, _ := strconv.Atoi(t) // the caller has checked it
	return n
}

// monthOf returns the number of a month such as "Dec", or 0.
func monthOf(t string) int {
	for m := time.January; m <= time.December; m++ {
		if strings.EqualFold(t, m.String()[:3]) {
			return int(m)
		}
	}
	return 0
}

func isWeekday(t string) bool {
	_, ok := localtime.ParseWeekday(t)
	return ok
}

// weekdays reads a day or a range.
func (p *parser) weekdays() localtime.Days {
	text := p.next()
	if p.take("-") {
		if !isWeekday(p.peek(0)) {
			p.unexpected()
			return 0
		}
		text += "-" + p.next()
	}
	days, _ := localtime.ParseDays(text) // both ends are weekdays
	return days
}

func (p *parser) dateRange() (r dateRange) {
	r.first = p.date()
	switch r.last = r.first; {
	case !p.take("-"):
	case isDay(p.peek(0)) && r.first.day > 0:
		r.last.day = p.day(r.last)
		if r.last.before(r.first) {
			p.fail(`a range of days ends before it begins; name both months, as in "Dec 24-Jan 02"`)
		}
	default:
		r.last = p.date()
	}
	r.first.day, r.last.day = cmp.Or(r.first.day, 1), cmp.Or(r.last.day, 31)
	if r.first.year != 0 && r.last.year == 0 {
		r.last.year = r.first.year
		if r.last.before(r.first) {
			r.last.year++
		}
	}
	if r.last.year != 0 && (r.first.year == 0 || r.last.before(r.first)) {
		p.fail(`a range of dates lacks its first year, or ends before it begins; write "2027 Dec 24-2028 Jan 02"`)
	}
	return r
}

// date leaves the year and the day 0 if they are not given.
func (p *parser) date() (d date) {
	if isYear(p.peek(0)) {
		d.year = number(p.next())
		if monthOf(p.peek(0)) == 0 {
			p.fail(`a year without a month is not supported; write "2027 Jan-Dec" or "2027 Mar 29"`)
		}
	}
	d.month = monthOf(p.peek(0))
	if d.month == 0 {
		p.unexpected()
	}
	p.next()
	if isDay(p.peek(0)) {
		d.day = p.day(d)
	}
	return d
}

// day reads a day in the month of a date.
func (p *parser) day(in date) int {
	const leapYear = 2000
	day, month := number(p.next()), time.Month(in.month)
	if time.Date(cmp.Or(in.year, leapYear), month, day, 0, 0, 0, 0, time.UTC).Day() != day {
		p.fail("%v has no day %d; correct the date", month, day)
	}
	return day
}

func (p *parser) span() (s span) {
	s.from = p.minutes(minutesPerDay - 1)
	if !p.take("-") || !isTime(p.peek(0)) {
		p.fail(`a time without an end is not supported; write "08:00-20:00"`)
		return s
	}
	switch s.to = p.minutes(2 * minutesPerDay); {
	case s.to == s.from:
		p.fail(`a span begins when it ends; write "00:00-24:00" for a whole day`)
	case s.to < s.from:
		s.to += minutesPerDay
	}
	return s
}

// minutes reads a time, which may be at most limit minutes after midnight.
func (p *parser) minutes(limit int) int {
	text := p.next()
	hour, minute, _ := strings.Cut(text, ":")
	n := 60*number(hour) + number(minute)
	if number(minute) > 59 || n > limit {
		p.fail("the time %s is out of range; a span begins before 24:00, and ends by 48:00", text)
	}
	return n
}
