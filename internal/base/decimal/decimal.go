// Package decimal has fixed-point numbers with 18 decimal places, so that sums of money are exact.
// They have a fixed size. Comparing and adding allocate nothing, and nor does parsing up to 64 digits.
package decimal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"math/big"
	"math/bits"

	"petiole/internal/base/varint"
)

const (
	places    = 18
	unit      = 1e18
	maxDigits = 38 // 20 before the point, and places after it
)

// Number is a multiple of 10⁻¹⁸ whose magnitude is below 10²⁰. The zero value is 0.
type Number struct{ hi, lo uint64 } // two's complement

// limit is 10²⁰.
var limit = Number{0x4b3b4ca85a86c47a, 0x098a224000000000}

// Parse reads a number such as 12, -0.5 or +1.5e3. It rounds further places half to even.
func Parse(text []byte) (Number, bool) {
	negative, rest := cutSign(text)
	whole, rest := cutDigits(rest)
	var fraction []byte
	if len(rest) > 0 && rest[0] == '.' {
		fraction, rest = cutDigits(rest[1:])
		if len(fraction) == 0 {
			return Number{}, false
		}
	}
	exponent, ok := parseExponent(rest)
	if !ok || len(whole) == 0 {
		return Number{}, false
	}
	var buf [64]byte // more digits are rare
	digits := bytes.TrimLeft(append(append(buf[:0], whole...), fraction...), "0")
	n, ok := scale(digits, len(digits)-len(fraction)+exponent+places)
	if negative {
		n = n.Negated()
	}
	return n, ok
}

func cutSign(text []byte) (negative bool, rest []byte) {
	if len(text) > 0 && (text[0] == '-' || text[0] == '+') {
		return text[0] == '-', text[1:]
	}
	return false, text
}

func cutDigits(text []byte) (digits, rest []byte) {
	i := 0
	for i < len(text) && text[i]-'0' <= 9 {
		i++
	}
	return text[:i], text[i:]
}

func parseExponent(text []byte) (exponent int, ok bool) {
	if len(text) == 0 {
		return 0, true
	}
	negative, rest := cutSign(text[1:])
	digits, rest := cutDigits(rest)
	if text[0] != 'e' && text[0] != 'E' || len(digits) == 0 || len(digits) > 3 || len(rest) > 0 {
		return 0, false
	}
	for _, c := range digits {
		exponent = exponent*10 + int(c-'0')
	}
	if negative {
		return -exponent, true
	}
	return exponent, true
}

// scale pads or rounds digits to the given width. They have no leading zero.
func scale(digits []byte, width int) (n Number, ok bool) {
	if len(digits) == 0 || width < 0 {
		return n, true
	}
	if width > maxDigits {
		return n, false
	}
	for _, c := range digits[:min(width, len(digits))] {
		n = n.times(10).plus(uint64(c - '0'))
	}
	for zeros := width - len(digits); zeros > 0; zeros -= places {
		n = n.times(uint64(math.Pow10(min(zeros, places)))) // these powers are exact
	}
	if width < len(digits) {
		half := bytes.Compare(bytes.TrimRight(digits[width:], "0"), []byte("5"))
		if half > 0 || half == 0 && n.lo&1 == 1 {
			n = n.plus(1)
		}
	}
	return n, n != limit
}

func (n Number) plus(units uint64) Number {
	lo, carry := bits.Add64(n.lo, units, 0)
	return Number{n.hi + carry, lo}
}

func (n Number) times(factor uint64) Number {
	carry, lo := bits.Mul64(n.lo, factor)
	return Number{n.hi*factor + carry, lo}
}

func (n Number) minus(m Number) Number {
	lo, borrow := bits.Sub64(n.lo, m.lo, 0)
	return Number{n.hi - m.hi - borrow, lo}
}

// Negative reports whether n is below 0.
func (n Number) Negative() bool { return int64(n.hi) < 0 }

// Compare returns -1, 0 or 1, as n is less than, equal to or greater than m.
func (n Number) Compare(m Number) int {
	return cmp.Or(cmp.Compare(int64(n.hi), int64(m.hi)), cmp.Compare(n.lo, m.lo))
}

// Within reports whether n and m differ by at most tolerance.
func (n Number) Within(tolerance, m Number) bool {
	if n.Compare(m) < 0 {
		n, m = m, n
	}
	difference := n.minus(m) // negative if it overflows
	return !difference.Negative() && difference.Compare(tolerance) <= 0
}

// Split returns the whole part of n and its first nine places. It fails unless 0 ≤ n < 2⁶⁴.
func (n Number) Split() (whole, billionths uint64, ok bool) {
	if n.hi >= unit {
		return 0, 0, false
	}
	whole, fraction := bits.Div64(n.hi, n.lo, unit)
	return whole, fraction / 1e9, true
}

// Sum returns the sum of n alone.
func (n Number) Sum() Sum { return Sum{uint64(int64(n.hi) >> 63), n.hi, n.lo} }

func (n Number) String() string { return string(n.Sum().Format(nil)) }

// Sum is the exact sum of up to 2⁶⁴ numbers. The zero value is 0.
type Sum struct{ top, hi, lo uint64 } // two's complement

// Plus returns s + n.
func (s Sum) Plus(n Number) Sum {
	lo, carry := bits.Add64(s.lo, n.lo, 0)
	hi, carry := bits.Add64(s.hi, n.hi, carry)
	return Sum{s.top + n.Sum().top + carry, hi, lo}
}

// Number is the inverse of [Number.Sum]. It fails if s is too wide.
func (s Sum) Number() (Number, bool) {
	n := Number{s.hi, s.lo}
	return n, n.Sum() == s
}

func (s Sum) negated() Sum { return Sum{^s.top, ^s.hi, ^s.lo}.Plus(Number{lo: 1}) }

// magnitude returns the absolute value in big-endian order.
func (s Sum) magnitude() (b [24]byte, negative bool) {
	negative = int64(s.top) < 0
	if negative {
		s = s.negated()
	}
	binary.BigEndian.PutUint64(b[0:], s.top)
	binary.BigEndian.PutUint64(b[8:], s.hi)
	binary.BigEndian.PutUint64(b[16:], s.lo)
	return b, negative
}

// Format appends s as text, without an exponent and without needless zeros.
func (s Sum) Format(dst []byte) []byte {
	if int64(s.top) < 0 {
		dst, s = append(dst, '-'), s.negated()
	}
	var digits [4 * places]byte
	const point = len(digits) - places
	i := len(digits)
	for i >= point || s != (Sum{}) {
		var group uint64
		s.top, group = bits.Div64(0, s.top, unit)
		s.hi, group = bits.Div64(group, s.hi, unit)
		s.lo, group = bits.Div64(group, s.lo, unit)
		for range places {
			i--
			digits[i], group = '0'+byte(group%10), group/10
		}
	}
	dst = append(append(dst, bytes.TrimLeft(digits[i:point-1], "0")...), digits[point-1])
	if fraction := bytes.TrimRight(digits[point:], "0"); len(fraction) > 0 {
		dst = append(append(dst, '.'), fraction...)
	}
	return dst
}

// Mean returns the float64 nearest to s / count. The count must not be 0.
func (s Sum) Mean(count uint64) float64 {
	b, negative := s.magnitude()
	var sum, divisor big.Int
	sum.SetBytes(b[:])
	divisor.Mul(divisor.SetUint64(count), big.NewInt(unit))
	// Both operands are exact, so the quotient is rounded only once.
	mean, _ := new(big.Float).SetPrec(53).Quo(new(big.Float).SetInt(&sum), new(big.Float).SetInt(&divisor)).Float64()
	if negative {
		return -mean
	}
	return mean
}

// MaxEncoded is the most bytes that [Sum.Encode] appends.
const MaxEncoded = 25

// Encode appends the stored form: one byte with the length and the sign, and the magnitude.
func (s Sum) Encode(dst []byte) []byte {
	if s.top|s.hi|s.lo == 0 {
		return append(dst, 0)
	}
	b, negative := s.magnitude()
	digits := b[:]
	for binary.BigEndian.Uint64(digits) == 0 {
		digits = digits[8:]
	}
	digits = digits[bits.LeadingZeros64(binary.BigEndian.Uint64(digits))/8:]
	first := byte(len(digits) << 1)
	if negative {
		first |= 1
	}
	return append(append(dst, first), digits...)
}

// Decode reads what [Sum.Encode] wrote.
func Decode(r *varint.Reader) Sum {
	var b [24]byte
	first := r.Byte()
	length := int(first >> 1)
	if length > len(b) {
		r.Fail()
		return Sum{}
	}
	r.Fill(b[len(b)-length:])
	s := Sum{binary.BigEndian.Uint64(b[0:]), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])}
	if first&1 == 1 {
		return s.negated()
	}
	return s
}
