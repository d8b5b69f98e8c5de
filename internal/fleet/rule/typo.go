package rule

import (
	"fmt"
	"math/bits"
	"strconv"
	"strings"

	"petiole/internal/base/decimal"
)

// Typo returns a warning if a valid rule almost surely means something else, or "". A semicolon precedes the remedy.
func Typo(text string) string {
	r, err := Parse(text)
	if err != nil || !looksGrouped(r.Wrap) {
		return ""
	}
	return fmt.Sprintf("the rule says that counters wrap at %s; write a large number without separators, such as wrap=65536",
		join(r.Wrap, decimal.Number.String, " or at "))
}

// looksGrouped reports whether the moduli look like one number in groups of three digits, such as 65,536 or 65.536.
func looksGrouped(moduli []decimal.Number) bool {
	const groupDigits = 3
	groups, unusual := 0, false
	for _, m := range moduli {
		whole, fraction, _ := strings.Cut(m.String(), ".")
		n, err := strconv.ParseUint(whole, 10, 64)
		switch {
		case err != nil || len(whole) > groupDigits:
		case len(fraction) == groupDigits:
			return true
		case fraction == "":
			groups++
			usual := bits.OnesCount64(n) == 1 || n == 10 || n == 100
			unusual = unusual || !usual
		}
	}
	return groups > 1 && unusual
}
