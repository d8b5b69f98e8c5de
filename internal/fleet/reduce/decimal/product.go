package decimal

import (
	"bytes"
	"fmt"
	"math/bits"
	"slices"
)

// Whole returns n as a number.
func Whole(n uint64) Number {
	hi, lo := bits.Mul64(n, unit)
	return Number{hi, lo}
}

// Negated returns -n.
func (n Number) Negated() Number { return Number{}.minus(n) }

// Abs returns the magnitude of n.
func (n Number) Abs() Number {
	if n.Negative() {
		return n.Negated()
	}
	return n
}

// WithinPercent reports whether n differs from base by at most a percentage of base's magnitude.
func (n Number) WithinPercent(percent, base Number) bool {
	difference := n.minus(base) // it may need the sign's bit
	if n.Compare(base) < 0 {
		difference = base.minus(n)
	}
	have, allowed := product(difference, Whole(100)), product(base.Abs(), percent)
	return slices.Compare(have[:], allowed[:]) <= 0
}

// product multiplies a and b as unsigned integers. The highest word comes first.
func product(a, b Number) (p [4]uint64) {
	for i, x := range [...]uint64{a.lo, a.hi} {
		var carry uint64
		for j, y := range [...]uint64{b.lo, b.hi} {
			hi, lo := bits.Mul64(x, y)
			lo, first := bits.Add64(lo, carry, 0)
			lo, second := bits.Add64(lo, p[3-i-j], 0)
			p[3-i-j], carry = lo, hi+first+second
		}
		p[1-i] = carry
	}
	return p
}

// PlusTimes returns s + n × times.
func (s Sum) PlusTimes(n Number, times uint64) Sum {
	p := product(n.Abs(), Number{lo: times})
	term := Sum{p[1], p[2], p[3]}
	if n.Negative() {
		term = term.negated()
	}
	lo, carry := bits.Add64(s.lo, term.lo, 0)
	hi, carry := bits.Add64(s.hi, term.hi, carry)
	return Sum{s.top + term.top + carry, hi, lo}
}

// FormatThousandth is like [Sum.Format] for s / 1000. It moves the point, so it rounds nothing.
func (s Sum) FormatThousandth(dst []byte) []byte {
	if int64(s.top) < 0 {
		dst, s = append(dst, '-'), s.negated()
	}
	whole, fraction, _ := bytes.Cut(s.Format(nil), []byte("."))
	whole = fmt.Appendf(nil, "%04s", whole)
	point := len(whole) - 3
	dst = fmt.Appendf(dst, "%s.%s%s", whole[:point], whole[point:], fraction)
	return bytes.TrimSuffix(bytes.TrimRight(dst, "0"), []byte("."))
}
