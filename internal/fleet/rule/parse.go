package rule

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"petiole/internal/base/decimal"
	"petiole/internal/base/spelling"
	"petiole/internal/fleet/localtime"
	"petiole/internal/jetstream/cron"
)

const (
	maxText   = 1024 // bytes
	maxToken  = 32
	maxShifts = 12
	maxListed = 8 // values of one word
)

// ErrTooNew reports a word that this version does not know. In a rule that a user typed it is a
// mistake. In a stored or received one it comes from a newer version.
var ErrTooNew = errors.New("unknown word")

// word describes one word of the language.
type word struct {
	name, example string
	needs         []string // words that the rule must have too
	set           func(r *Rule, value string) error
}

var words = []word{
	{"changes", "", nil, func(r *Rule, _ string) error { r.Changes = true; return nil }},
	{"deadband", "0.5", []string{"changes"}, (*Rule).setDeadband},
	{"heartbeat", "1h", []string{"changes"}, (*Rule).setHeartbeat},
	{"every", "1h", nil, (*Rule).setEvery},
	{"read", "json", nil, (*Rule).setRead},
	{"good", "192", nil, (*Rule).setGood},
	{"shifts", "06:00,14:00,22:00", nil, (*Rule).setShifts},
	{"hold", "2h", []string{"every"}, (*Rule).setHold},
	{"fields", "temp,motor.rpm", nil, (*Rule).setFields},
	{"stats", "min,max,sum", []string{"every"}, (*Rule).setStats},
	{"wrap", "65536", []string{"every"}, (*Rule).setWrap},
	{"time", "timestamp", []string{"every"}, func(r *Rule, v string) error { return setPath(&r.Time, v) }},
	{"wait", "5m", []string{"every", "time"}, (*Rule).setWait},
	{"by", "country", nil, func(r *Rule, v string) error { return setPath(&r.By, v) }},
	{"tokens", "1,2", []string{"every"}, (*Rule).setTokens},
	{"zone", "Europe/Berlin", []string{"every"}, (*Rule).setZone},
}

// synonyms maps the terms of other tools to the word that an error suggests.
var synonyms = map[string]string{
	"avg": "mean", "average": "mean", "total": "sum", "minimum": "min", "maximum": "max", "latest": "last",
	"window": "every", "period": "every", "interval": "every", "group": "by", "groupby": "by", "group_by": "by",
	"tz": "zone", "timezone": "zone", "timestamp": "time", "grace": "wait", "delay": "wait",
	"threshold": "deadband", "delta": "deadband", "tolerance": "deadband", "dedup": "changes",
	"format": "read", "quality": "good", "counter": "increase", "rollover": "wrap", "modulus": "wrap",
}

func (w word) usage() string { return strings.TrimSuffix(w.name+"="+w.example, "=") }

// Canonical returns the canonical text of a rule.
func Canonical(text string) (string, error) {
	r, err := Parse(text)
	if err != nil {
		return "", err
	}
	return r.String(), nil
}

// Parse reads a rule. An error names the word at fault, and how to correct it.
func Parse(text string) (*Rule, error) {
	if err := checkText(text); err != nil {
		return nil, err
	}
	r, seen := &Rule{Stats: defaultStats, Zone: time.UTC}, map[string]bool{}
	for _, typed := range split(text, unicode.IsSpace) {
		if typed == "" {
			continue
		}
		name, value, hasValue := strings.Cut(typed, "=")
		w, err := find(cmp.Or(name, typed))
		switch {
		case err != nil:
			return nil, err
		case seen[w.name]:
			err = fmt.Errorf("the rule has %s twice; write it once, such as %s", w.name, w.usage())
		case w.example == "" && hasValue:
			err = errors.New(`it takes no value; write a rule such as "changes deadband=2 fields=temp"`)
		case w.example != "" && value == "":
			err = fmt.Errorf("it needs a value, with no blank around the =, such as %s", w.usage())
		case strings.HasSuffix(value, ","):
			err = errors.New("it ends with a comma; separate words by blanks alone, and the items of a list by commas alone")
		default:
			err = w.set(r, value)
		}
		if err != nil {
			return nil, fmt.Errorf("%q: %w", typed, err)
		}
		seen[w.name] = true
	}
	if err := r.combine(seen); err != nil {
		return nil, err
	}
	// The canonical text must parse too, and it can be the longer one.
	if err := checkText(r.String()); err != nil {
		return nil, err
	}
	return r, nil
}

func checkText(text string) error {
	switch {
	case len(text) > maxText:
		return fmt.Errorf("a rule may have at most %d bytes", maxText)
	case !utf8.ValidString(text):
		return errors.New("the rule is not UTF-8 text")
	case strings.Count(text, `"`)%2 != 0:
		return errors.New("a double quote in the rule is not closed")
	}
	for _, c := range text {
		if unicode.In(c, unicode.Cc, unicode.Cf) && !unicode.In(c, unicode.White_Space, unicode.Join_Control) {
			return fmt.Errorf("the rule has the invisible character %U; remove it", c)
		}
	}
	return nil
}

func find(name string) (word, error) {
	var known []string
	for _, w := range words {
		if strings.EqualFold(w.name, name) {
			return w, nil
		}
		known = append(known, w.name)
	}
	if slices.Contains(statNames, name) {
		return word{}, fmt.Errorf("%w %q; did you mean %q?", ErrTooNew, name, "stats="+name)
	}
	if before, after, ok := strings.Cut(name, ":"); ok && slices.Contains(known, before) {
		return word{}, fmt.Errorf("%w %q; did you mean %q?", ErrTooNew, name, before+"="+after)
	}
	return word{}, unknown(name, known)
}

func unknown(typed string, known []string) error {
	near := synonyms[strings.ToLower(typed)]
	if !slices.Contains(known, near) {
		near = spelling.Nearest(typed, known)
	}
	if near == "" || typed == "median" || typed == "none" { // these are no typos for "mean" and "zone"
		return fmt.Errorf("%w %q; accepted: %s", ErrTooNew, typed, strings.Join(known, ", "))
	}
	return fmt.Errorf("%w %q; did you mean %q?", ErrTooNew, typed, near)
}

func (r *Rule) setHeartbeat(value string) (err error) {
	r.Heartbeat, err = parseDuration(value, time.Second, 366*Day)
	return err
}

func (r *Rule) setWait(value string) (err error) {
	r.Wait, err = parseDuration(value, 0, 7*Day)
	return err
}

func (r *Rule) setEvery(value string) (err error) {
	r.Every, err = parseDuration(value, time.Second, Day)
	if err != nil || r.Every != Day && time.Hour%r.Every != 0 {
		return errors.New("accepted: 1d, or whole seconds that divide an hour, such as 10s, 5m, 15m or 1h; for other parts of a day, write shifts=06:00,14:00,22:00")
	}
	return nil
}

func (r *Rule) setHold(value string) (err error) {
	r.Hold, err = parseDuration(value, time.Second, 7*Day)
	return err
}

func (r *Rule) setShifts(value string) error {
	for _, item := range items(value) {
		t, err := time.Parse(shiftLayout, item)
		start := t.Sub(t.Truncate(Day))
		if err != nil || slices.Contains(r.Shifts, start) || len(r.Shifts) == maxShifts {
			return fmt.Errorf("accepted: up to %d times from 00:00 to 23:59 at which shifts begin, each once, such as shifts=06:00,14:00,22:00", maxShifts)
		}
		r.Shifts = append(r.Shifts, start)
	}
	slices.Sort(r.Shifts)
	return nil
}

func parseDuration(text string, least, most time.Duration) (time.Duration, error) {
	d, err := localtime.ParseDuration(text)
	if err != nil || d < least || d > most || d%time.Second != 0 {
		return 0, fmt.Errorf("accepted: a duration such as 30s, 5m or 1h, in whole seconds from %s to %s", formatDuration(least), formatDuration(most))
	}
	return d, nil
}

func items(list string) []string { return split(list, func(c rune) bool { return c == ',' }) }

func setPath(path *Path, value string) (err error) {
	if len(items(value)) > 1 {
		return errors.New("it takes only one field")
	}
	*path, err = parsePath(value)
	return err
}

func (r *Rule) setFields(value string) error {
	for _, item := range items(value) {
		path, err := parsePath(item)
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(r.Fields, func(p Path) bool { return p.Name() == path.Name() }):
			return fmt.Errorf("it lists %q twice", path.Name())
		case len(r.Fields) == MaxFields:
			return fmt.Errorf("a rule may list at most %d fields", MaxFields)
		}
		r.Fields = append(r.Fields, path)
	}
	return nil
}

func (r *Rule) setStats(value string) error {
	r.Stats = 0
	for _, name := range items(strings.ToLower(value)) {
		i := slices.Index(statNames, name)
		switch {
		case name == "count":
			return errors.New("every summary has the count; leave it out")
		case i < 0:
			return unknown(name, statNames)
		}
		r.Stats |= 1 << i
	}
	return nil
}

func (r *Rule) setWrap(value string) error {
	for _, item := range items(value) {
		n, ok := decimal.Parse([]byte(item))
		at, listed := slices.BinarySearchFunc(r.Wrap, n, decimal.Number.Compare)
		if !ok || n.Compare(decimal.Number{}) <= 0 || listed || len(r.Wrap) == maxListed {
			return fmt.Errorf("accepted: up to %d positive numbers at which counters return to 0, each once, such as wrap=65536,4294967296", maxListed)
		}
		r.Wrap = slices.Insert(r.Wrap, at, n)
	}
	return nil
}

func (r *Rule) setTokens(value string) error {
	for _, item := range items(value) {
		n, err := strconv.Atoi(item)
		if err != nil || n < 1 || n > maxToken || slices.Contains(r.Tokens, n) {
			return fmt.Errorf("accepted: positions in the subject from 1 to %d, each once, such as tokens=1,2", maxToken)
		}
		r.Tokens = append(r.Tokens, n)
	}
	return nil
}

func (r *Rule) setZone(value string) (err error) {
	r.Zone, err = ParseZone(value)
	return err
}

// ParseZone reads the value of the word "zone".
func ParseZone(name string) (*time.Location, error) {
	switch strings.ToLower(name) {
	case "utc":
		return time.UTC, nil
	case "local":
		return time.Local, nil
	}
	// Files such as "localtime" and "posix/CET" exist only on some machines.
	zone, ok := cron.Zone(name)
	if !ok || !unicode.IsUpper(rune(name[0])) || strings.Contains(name, ".") || strings.Contains(name, "//") {
		return nil, errors.New("unknown time zone; accepted: UTC, Local, or a name such as Europe/Berlin or America/New_York")
	}
	return zone, nil
}
