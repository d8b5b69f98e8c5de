package rule

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/base/decimal"
)

// Band says how far a number may move from the last one sent. The zero value allows no move.
type Band struct {
	Width   decimal.Number
	Percent bool // of the last number's magnitude
}

// IsZero reports whether the band allows no move.
func (b Band) IsZero() bool { return b.Width == decimal.Number{} }

// Covers reports whether next is within the band around last.
func (b Band) Covers(last, next decimal.Number) bool {
	if b.Percent {
		return next.WithinPercent(b.Width, last)
	}
	return next.Within(b.Width, last)
}

func (b Band) String() string {
	if b.Percent {
		return b.Width.String() + "%"
	}
	return b.Width.String()
}

// Deadband has the bands of a rule's fields or tags.
type Deadband struct {
	Default Band
	byName  map[string]Band
	names   []string // in the order of the rule's text
}

// IsZero reports whether the rule has no deadband.
func (d *Deadband) IsZero() bool { return d.Default.IsZero() && d.names == nil }

// Names returns the fields or tags that have their own band.
func (d *Deadband) Names() []string { return slices.Clone(d.names) }

// For returns the band of a field or a tag. The first of its names that has one counts.
func (d *Deadband) For(names ...[]byte) Band {
	for i := 0; i < len(names) && d.names != nil; i++ {
		if b, ok := d.byName[string(names[i])]; ok {
			return b
		}
	}
	return d.Default
}

func (d *Deadband) String() string {
	var entries []string
	if !d.Default.IsZero() {
		entries = append(entries, d.Default.String())
	}
	for _, name := range d.names {
		entries = append(entries, quoteItem(name)+":"+d.byName[name].String())
	}
	return strings.Join(entries, ",")
}

func (r *Rule) setDeadband(value string) error {
	d, hasDefault := &r.Deadband, false
	d.byName = map[string]Band{}
	for _, item := range items(value) {
		colon := strings.LastIndexByte(item, ':') // names may have colons too
		name := strings.ReplaceAll(item[:max(colon, 0)], `"`, "")
		band, err := parseBand(item[colon+1:])
		switch {
		case err != nil:
			return err
		case colon < 0 && hasDefault:
			return errors.New("only one band may lack a name; write decimals with a point, and other bands as in deadband=0.5,temp:2")
		case colon < 0:
			d.Default, hasDefault = band, true
		case name == "" || strings.ContainsFunc(name, unicode.IsControl):
			return errors.New("write the name of a field or a tag before the colon, such as temp:2")
		case slices.Contains(d.names, name):
			return fmt.Errorf("it lists %q twice", name)
		default:
			d.byName[name], d.names = band, append(d.names, name)
		}
	}
	return nil
}

func parseBand(text string) (Band, error) {
	text, percent := strings.CutSuffix(text, "%")
	n, ok := decimal.Parse([]byte(text))
	if !ok || n.Negative() {
		return Band{}, errors.New("accepted: bands such as 2, 0.5, 1% or temp:2, not negative, and without a unit")
	}
	return Band{n, percent}, nil
}
