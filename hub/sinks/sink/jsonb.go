package sink

import (
	"bytes"
	"encoding/json"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"petiole/sync/reduce"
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

// nul has the length of any escaped code unit.
const nul = `\u0000`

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

// skipString checks the escapes of a well-formed string. b begins after its opening quote. If jsonb refuses an
// escape, rest begins with that.
func skipString(b []byte) (rest []byte, ok bool) {
	for b[0] != '"' {
		switch {
		case b[0] != '\\':
			b = b[1:]
		case b[1] != 'u':
			b = b[2:]
		case codeUnit(b) == 0:
			return b, false
		case !utf16.IsSurrogate(codeUnit(b)):
			b = b[len(nul):]
		case utf16.DecodeRune(codeUnit(b), codeUnit(b[len(nul):])) == utf8.RuneError:
			return b, false
		default:
			b = b[2*len(nul):]
		}
	}
	return b[1:], true
}

// repairJSONB returns a form of the payload that jsonb accepts, or nil.
func repairJSONB(payload []byte) []byte {
	text := reduce.Repair(payload)
	if !reduce.IsCompound(text) && !bytes.Equal(text, payload) { // repaired binary data may look like a number
		return nil
	}
	if !json.Valid(text) {
		return nil
	}
	text = replaceRefused(text)
	if !fitsJSONB(text) {
		return nil
	}
	return text
}

// replaceRefused replaces the escapes that jsonb refuses in valid JSON. Half a surrogate pair becomes U+FFFD. NULs
// are treated as in a rule's keys: those that pad a string are dropped, and others become U+2400.
func replaceRefused(b []byte) []byte {
	out := make([]byte, 0, len(b))
	for {
		start := bytes.IndexByte(b, '"')
		if start < 0 {
			return append(out, b...)
		}
		rest, ok := skipString(b[start+1:])
		for ; !ok; rest, ok = skipString(b) {
			out, b = append(out, b[:len(b)-len(rest)]...), rest
			nuls := 0
			for ; bytes.HasPrefix(b, []byte(nul)); b = b[len(nul):] {
				nuls++
			}
			if nuls == 0 {
				out, b = utf8.AppendRune(out, utf8.RuneError), b[len(nul):]
			} else if b[0] != '"' {
				out = append(out, bytes.Repeat([]byte("\u2400"), nuls)...)
			}
		}
		out, b = append(out, b[:len(b)-len(rest)]...), rest
	}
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
