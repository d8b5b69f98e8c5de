// Package rule parses the rules by which an export sends only changes or summaries, such as
// "changes deadband=2" and "every=1h fields=Total stats=sum". Package reduce applies them.
package rule

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/sparkplug"
)

const (
	// MaxRules is the most rules that one edge may have.
	MaxRules = 16
	// MaxFields is the most fields that one rule may list.
	MaxFields = 8
	// Day as [Rule.Every] is a calendar day, which may have 23 or 25 hours.
	Day = 24 * time.Hour

	defaultWait  = time.Minute
	defaultStats = Min | Max | Mean
	shiftLayout  = "15:04"
)

// Rule is a parsed rule. Changes or Every is set, or both.
type Rule struct {
	Read   Format
	Layout Layout // of List and Kepware
	Fields []Path // none: the whole payload, or a tag's value
	By     Path

	Changes   bool
	Deadband  Deadband
	Heartbeat time.Duration // 0: none

	Every  time.Duration
	Shifts []time.Duration // the local times that divide a day, in order
	Stats  Stats
	Wrap   []decimal.Number // the moduli of counters, in rising order
	Time   Path             // nil: a reading's time is its arrival. With tags, any path means their own time
	Wait   time.Duration    // 0 without Time
	Hold   time.Duration    // 0: none
	Tokens []int            // counted from 1
	Zone   *time.Location
}

// Stats is a set of statistics.
type Stats uint8

// The statistics, in the order in which a summary lists them.
const (
	Min Stats = 1 << iota
	Max
	Mean
	Sum
	First
	Last
	Increase
)

var statNames = []string{"min", "max", "mean", "sum", "first", "last", "increase"}

func (s Stats) String() string {
	var names []string
	for i, name := range statNames {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// String returns the canonical text. Its words have a fixed order, and defaults are left out. The first
// says whether readings leave the edge. The second is "read".
func (r *Rule) String() string {
	var words []string
	add := func(set bool, word string) {
		if set {
			words = append(words, word)
		}
	}
	add(r.Changes, "changes")
	add(!r.Changes, "every="+formatDuration(r.Every))
	add(r.Read != Strict, "read="+r.readText())
	add(r.Layout.GoodValues != nil, "good="+join(r.Layout.GoodValues, quoteItem, ","))
	add(!r.Deadband.IsZero(), "deadband="+r.Deadband.String())
	add(r.Heartbeat > 0, "heartbeat="+formatDuration(r.Heartbeat))
	add(r.Changes && r.Every > 0, "every="+formatDuration(r.Every))
	add(r.Shifts != nil, "shifts="+join(r.Shifts, func(d time.Duration) string { return time.Time{}.Add(d).Format(shiftLayout) }, ","))
	add(r.Fields != nil, "fields="+join(r.Fields, Path.String, ","))
	add(r.Stats != defaultStats, "stats="+r.Stats.String())
	add(r.Wrap != nil, "wrap="+join(r.Wrap, decimal.Number.String, ","))
	add(r.Hold > 0, "hold="+formatDuration(r.Hold))
	add(r.Time != nil, "time="+r.Time.String())
	add(r.Time != nil && r.Wait != defaultWait, "wait="+formatDuration(r.Wait))
	add(r.By != nil, "by="+r.By.String())
	add(r.Tokens != nil, "tokens="+join(r.Tokens, strconv.Itoa, ","))
	add(r.Zone == time.Local, "zone=Local") // its own name depends on the machine
	add(r.Zone != time.Local && r.Zone != time.UTC, "zone="+r.Zone.String())
	return strings.Join(words, " ")
}

func join[T any](items []T, format func(T) string, separator string) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = format(item)
	}
	return strings.Join(texts, separator)
}

func formatDuration(d time.Duration) string {
	switch {
	case d == 0 || d%time.Minute != 0:
		return fmt.Sprintf("%ds", d/time.Second)
	case d%time.Hour != 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d%Day != 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/Day)
}

// KeptHolds says which held values keep their meaning if next replaces r. For each value of a reading, it returns
// the index under next, or -1. It returns nil if the rules have other keys, or one of them holds nothing.
func (r *Rule) KeptHolds(next *Rule) (indexes []int) {
	if r.Hold == 0 || next.Hold == 0 || r.readText() != next.readText() || !slices.Equal(r.By, next.By) {
		return nil
	}
	return r.fieldsIn(next)
}

// KeptFields is like [Rule.KeptHolds] for the history of a field's usable values.
func (r *Rule) KeptFields(next *Rule) (indexes []int) {
	if (r.Every > 0) != (next.Every > 0) || (r.Read.HasTags() || next.Read.HasTags()) && r.readText() != next.readText() {
		return nil
	}
	return r.fieldsIn(next)
}

// KeptCounters is like [Rule.KeptHolds] for counters, whose readings both rules must also date alike.
// It returns nil if no counter stays.
func (r *Rule) KeptCounters(next *Rule) (indexes []int) {
	alike := r.Stats&next.Stats&Increase != 0 && r.readText() == next.readText() && slices.Equal(r.Layout.GoodValues, next.Layout.GoodValues) &&
		slices.Equal(r.By, next.By) && slices.Equal(r.Time, next.Time) && (r.Time == nil || r.Zone.String() == next.Zone.String())
	indexes = r.fieldsIn(next)
	if !alike || indexes == nil || slices.Max(indexes) < 0 {
		return nil
	}
	return indexes
}

func (r *Rule) fieldsIn(next *Rule) (indexes []int) {
	if r.Fields == nil && next.Fields == nil {
		return []int{0}
	}
	for _, p := range r.Fields {
		indexes = append(indexes, slices.IndexFunc(next.Fields, func(q Path) bool { return slices.Equal(p, q) }))
	}
	return indexes
}

// CheckSubject fails if the rule names a token that no subject of the pattern has, or needs other subjects.
func (r *Rule) CheckSubject(pattern string) error {
	tokens := strings.Split(pattern, ".")
	if r.Read == Sparkplug && (!subject.Overlaps(pattern, sparkplug.Namespace+".*.*.>") || len(tokens) > 2 && !subject.HasWildcard(tokens[2])) {
		return fmt.Errorf("read=sparkplug needs births, data and deaths, and %q lacks some; leave the message type open, as in 'topic spBv1.0/#' or 'topic spBv1.0/hall/#'", pattern)
	}
	for _, n := range r.Tokens {
		if n > len(tokens) && tokens[len(tokens)-1] != ">" {
			return fmt.Errorf("the rule names token %d, but %q has only %d; count its tokens from 1", n, pattern, len(tokens))
		}
	}
	return nil
}

// Pattern returns the pattern that the results' subjects match, given that of the readings.
func (r *Rule) Pattern(pattern string) string {
	if r.Tokens == nil {
		return pattern
	}
	tokens := strings.Split(pattern, ".")
	return join(r.Tokens, func(n int) string {
		if n > len(tokens) || tokens[n-1] == ">" {
			return "*"
		}
		return tokens[n-1]
	}, ".")
}
