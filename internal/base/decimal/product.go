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
	return s.Add(term)
}

// Add returns s + t.
func (s Sum) Add(t Sum) Sum {
	lo, carry := bits.Add64(s.lo, t.lo, 0)
	hi, carry := bits.Add64(s.hi, t.hi, carry)
	return Sum{s.top + t.top + carry, hi, lo}
}

// Sub returns s - t.
func (s Sum) Sub(t Sum) Sum { return s.Add(t.negated()) }

// Times returns s × factor.
func (s Sum) Times(factor uint64) Sum {
	hi, lo := bits.Mul64(s.lo, factor)
	top, mid := bits.Mul64(s.hi, factor)
	hi, carry := bits.Add64(hi, mid, 0)
	return Sum{s.top*factor + top + carry, hi, lo}
}

// Above reports whether s > t.
func (s Sum) Above(t Sum) bool { return int64(t.Sub(s).top) < 0 }

// Positive reports whether s > 0.
func (s Sum) Positive() bool { return int64(s.top) >= 0 && s != Sum{} }

// Max returns the greater of s and t.
func (s Sum) Max(t Sum) Sum {
	if t.Above(s) {
		return t
	}
	return s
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
