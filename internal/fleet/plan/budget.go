package plan

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"petiole/internal/base/lazyregexp"
)

// Budget limits the traffic of an edge's link. It counts bytes on the wire, with IP headers.
type Budget struct {
	Rate    Rate   `json:"rate_bits,omitempty"`     // of each direction; 0: no limit
	Monthly Volume `json:"monthly_bytes,omitempty"` // of both directions together; 0: no limit
}

// Rate is a speed in bits per second.
type Rate int64

// Volume is an amount of traffic in bytes.
type Volume int64

// The range of a budget. A slower link could not keep itself alive.
const (
	minRate    = 4_000
	minMonthly = 1_000_000
	maxAmount  = 1e15
)

// Validate checks the range of both limits.
func (b Budget) Validate() error {
	switch {
	case b.Rate != 0 && (b.Rate < minRate || b.Rate > maxAmount):
		return fmt.Errorf("the rate has to be between %v and %v", Rate(minRate), Rate(maxAmount))
	case b.Monthly != 0 && (b.Monthly < minMonthly || b.Monthly > maxAmount):
		return fmt.Errorf("the monthly budget has to be between %v and %v", Volume(minMonthly), Volume(maxAmount))
	}
	return nil
}

// Within returns the lower value of each limit that b and other have.
func (b Budget) Within(other Budget) Budget {
	return Budget{lower(b.Rate, other.Rate), lower(b.Monthly, other.Monthly)}
}

func lower[T ~int64](a, b T) T {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

func (r Rate) String() string   { return decimal(int64(r)) + "bit/s" }
func (v Volume) String() string { return decimal(int64(v)) + "B" }

// decimal returns n with one decimal place at most, a blank and a decimal prefix, such as "1.5 G".
func decimal(n int64) string {
	f, prefixes := float64(n), []string{"", "k", "M", "G", "T"}
	for f >= 999.95 && len(prefixes) > 1 {
		f, prefixes = f/1000, prefixes[1:]
	}
	return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 1, 64), ".0") + " " + prefixes[0]
}

// ParseRate parses a rate such as "64kbit/s", "64 kbps" or "8 kB/s". "none" gives 0.
func ParseRate(text string) (Rate, error) {
	r, err := ParseAnyRate(text)
	if err != nil {
		return 0, err
	}
	return r, Budget{Rate: r}.Validate()
}

// ParseAnyRate is like ParseRate, but also accepts a rate that is too low for a link.
func ParseAnyRate(text string) (Rate, error) {
	n, unit, err := parseAmount(text)
	if err != nil || n == 0 {
		return 0, err
	}
	switch name := strings.ToLower(unit); {
	case unit == "bps", strings.HasPrefix(name, "bit") && perSecond(strings.TrimPrefix(name[3:], "s"), true):
	case unit == "Bps", strings.HasPrefix(unit, "B") && perSecond(name[1:], false),
		strings.HasPrefix(name, "byte") && perSecond(strings.TrimPrefix(name[4:], "s"), false):
		n *= 8
	default:
		return 0, errors.New(`it does not say whether bits or bytes per second are meant; write "64kbit/s" or "8kB/s"`)
	}
	return Rate(max(1, min(math.Round(n), 2*maxAmount))), nil
}

// perSecond reports whether the rest of a unit means "per second".
func perSecond(rest string, optional bool) bool {
	return rest == "/s" || rest == "/sec" || rest == "" && optional
}

// ParseVolume parses a volume such as "100MB" or "1,5 GB". As in a provider's tariff, a megabyte
// has 1,000,000 bytes. "none" gives 0.
func ParseVolume(text string) (Volume, error) {
	v, err := ParseSize(text)
	if err != nil {
		return 0, err
	}
	return v, Budget{Monthly: v}.Validate()
}

// ParseSize is like ParseVolume, but accepts any number of bytes.
func ParseSize(text string) (Volume, error) {
	n, unit, err := parseAmount(text)
	if err != nil || n == 0 {
		return 0, err
	}
	switch name := strings.ToLower(unit); {
	case unit == "b" && text != strings.ToLower(text), strings.HasPrefix(name, "bit"): // "100mb" means bytes, but "100Mb" may not
		return 0, errors.New(`it may mean bits, but a volume counts bytes; write "100MB"`)
	case name != "" && name != "b" && name != "byte" && name != "bytes":
		return 0, errors.New(`its unit is unknown; write "100MB" or "1.5GB"`)
	}
	return Volume(max(1, min(math.Round(n), 2*maxAmount))), nil
}

var amount = lazyregexp.New(`^(\d{1,18})(?:[.,](\d{1,9}))?[\s\x{a0}\x{202f}]*(?:([kmgtKMGT])([iI]?))?([A-Za-z/]*)$`)

// parseAmount parses a number with a decimal or binary prefix, and returns the rest of its unit.
// It returns 0 only for "none".
func parseAmount(text string) (n float64, unit string, _ error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, "none") {
		return 0, "", nil
	}
	m := amount().FindStringSubmatch(text)
	if m == nil {
		return 0, "", errors.New(`it is not a number with a unit; write "64kbit/s" for a rate, "100MB" for a volume, or "none"`)
	}
	whole, fraction, prefix, binary := m[1], m[2], strings.ToLower(m[3]), m[4] != ""
	if len(fraction) == 3 && whole != "0" {
		return 0, "", fmt.Errorf("its separator may mark thousands or decimals; write %s%s, or fewer decimals", whole, fraction)
	}
	n, _ = strconv.ParseFloat(whole+"."+fraction+"0", 64) // cannot fail: only digits
	if n == 0 {
		return 0, "", errors.New(`0 may mean no traffic or no limit; write "none" for no limit`)
	}
	base := 1000.0
	if binary {
		base = 1024
	}
	if prefix != "" {
		n *= math.Pow(base, float64(1+strings.Index("kmgt", prefix)))
	}
	return n, m[5], nil
}
