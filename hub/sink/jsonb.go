package sink

import (
	"bytes"
	"encoding/json"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"petiole/internal/fleet/reduce"
)

// The most digits that PostgreSQL's numeric has before and after the decimal point.
const (
	maxIntegerDigits  = 131072
	maxFractionDigits = 16383
)

// PostgreSQL prints numbers without an exponent, and cannot print or dump a value of over 1 GiB. These
// bound the digits that exponents add to a payload. The first leaves room for any float64.
const (
	maxGrowthPerByte = 64
	maxGrowth        = 16 << 20
)

// fitsJSONB reports whether jsonb accepts b, and prints it at a reasonable length.
func fitsJSONB(b []byte) bool {
	growth, ok := scanJSONB(b)
	return ok && growth <= min(maxGrowthPerByte*int64(len(b)), maxGrowth)
}

// ValidJSONB reports whether PostgreSQL's jsonb accepts b. Unlike [json.Valid], it refuses invalid
// UTF-8, \u0000, lone surrogates and numbers beyond the range of numeric. A server may still refuse
// a value for its size or depth.
func ValidJSONB(b []byte) bool {
	_, ok := scanJSONB(b)
	return ok
}

// scanJSONB checks b, and adds up the sizes of its exponents.
func scanJSONB(b []byte) (growth int64, ok bool) {
	ok = utf8.Valid(b) && (reduce.IsValue(b) || json.Valid(b))
	for ok && len(b) > 0 {
		switch c := b[0]; {
		case c == '"':
			b, ok = skipString(b[1:])
		case isDigit(c):
			var exponent int
			b, exponent, ok = skipNumber(b)
			growth += int64(max(exponent, -exponent))
		default:
			b = b[1:]
		}
	}
	return growth, ok
}

// skipString checks the escapes of a well-formed string. b begins after its opening quote.
func skipString(b []byte) (rest []byte, ok bool) {
	const escape = len(`\u0000`)
	for b[0] != '"' {
		switch {
		case b[0] != '\\':
			b = b[1:]
		case b[1] != 'u':
			b = b[2:]
		case codeUnit(b) == 0:
			return nil, false
		case !utf16.IsSurrogate(codeUnit(b)):
			b = b[escape:]
		case utf16.DecodeRune(codeUnit(b), codeUnit(b[escape:])) == utf8.RuneError:
			return nil, false
		default:
			b = b[2*escape:]
		}
	}
	return b[1:], true
}

// codeUnit returns the value of the \u escape that begins b, or 0 if there is none.
func codeUnit(b []byte) rune {
	if !bytes.HasPrefix(b, []byte(`\u`)) {
		return 0
	}
	n, _ := strconv.ParseUint(string(b[2:6]), 16, 16)
	return rune(n)
}

// skipNumber checks the range of a well-formed number. b begins after its sign. Leading zeros count
// as digits, which errs on the safe side.
func skipNumber(b []byte) (rest []byte, exponent int, ok bool) {
	integer, fraction := countDigits(b), 0
	b = b[integer:]
	if len(b) > 0 && b[0] == '.' {
		fraction = countDigits(b[1:])
		b = b[1+fraction:]
	}
	if len(b) > 0 && (b[0] == 'e' || b[0] == 'E') {
		end := 2 + countDigits(b[2:]) // b[1] is a sign or a digit
		n, err := strconv.ParseInt(string(b[1:end]), 10, 24)
		if err != nil {
			return nil, 0, false
		}
		exponent, b = int(n), b[end:]
	}
	return b, exponent, integer+exponent <= maxIntegerDigits && fraction-exponent <= maxFractionDigits
}

func countDigits(b []byte) (n int) {
	for n < len(b) && isDigit(b[n]) {
		n++
	}
	return n
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
