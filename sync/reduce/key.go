package reduce

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"petiole/internal/base/decimal"
	"petiole/internal/base/subject"
)

// groupKey tells apart the readings of one subject. It is a tag's name, or the value of the field "by".
type groupKey struct {
	kind byte
	text []byte
}

// The kinds of keys. All but the last are stored.
const byNull, byBool, byText, byInvalid byte = 0, 1, 2, 3

// keyOf reads a JSON value, which may be missing.
func keyOf(value []byte) groupKey {
	switch {
	case isNull(value):
		return groupKey{kind: byNull}
	case IsCompound(value):
		return groupKey{kind: byInvalid}
	case value[0] == 't' || value[0] == 'f':
		return groupKey{byBool, value}
	}
	return groupKey{byText, keyText(value)} // 7 and "7" are one group
}

// sourceKey builds in buf the key of last values or bases. No result shows it, so it may be a digest.
func sourceKey(buf []byte, subj string, by groupKey) []byte {
	const longest = 96 // a digest of a shorter one would cost much time, and save little memory
	return shorten(append(append(append(buf[:0], subj...), ' ', by.kind), by.text...), longest)
}

// shorten replaces a long key by its digest.
func shorten(key []byte, longest int) []byte {
	if len(key) <= longest {
		return key
	}
	digest := sha256.Sum256(key)
	return append(append(key[:0], ' '), digest[:]...) // no subject has a blank
}

// A window's key has its start (8 bytes), the length of its subject (2), the kind of its "by" value
// (1), the subject, and that value's text.
const keyHeader = 11

// windowKey builds a key in buf, or says why the reading has none.
func (r *Reducer) windowKey(buf []byte, start int64, subj string, by groupKey) (key []byte, reason string) {
	key = append(binary.BigEndian.AppendUint64(buf[:0], uint64(start)), 0, 0, byNull)
	if r.rule.Tokens == nil {
		key = append(key, subj...)
	}
	for i, n := range r.rule.Tokens {
		token := subject.Token(subj, n-1)
		if token == "" {
			return key, fewTokens
		}
		if i > 0 {
			key = append(key, '.')
		}
		key = append(key, token...)
	}
	binary.BigEndian.PutUint16(key[8:], uint16(len(key)-keyHeader))
	key[10] = by.kind
	switch {
	case by.kind == byInvalid:
		return key, badKey
	case len(key)-keyHeader+len(by.text) > maxGroup:
		return key, longGroup
	}
	return append(key, by.text...), ""
}

// keyText returns the text of a repaired JSON string or number, in a form that any database stores.
func keyText(value []byte) []byte {
	if value[0] != '"' {
		if n, ok := decimal.Parse(value); ok { // 7.0 is 7
			return n.Sum().Format(nil)
		}
		return value
	}
	return withoutNUL(unquote(value))
}

func withoutNUL(text []byte) []byte {
	text = bytes.TrimRight(text, "\x00")
	if bytes.IndexByte(text, 0) >= 0 { // PostgreSQL refuses NUL
		text = bytes.ReplaceAll(text, []byte{0}, []byte("\u2400"))
	}
	return text
}

// group is a window's key, taken apart.
type group struct {
	start       int64
	subject, by string
	kind        byte
}

func parseKey(key string) (g group, ok bool) {
	if len(key) < keyHeader {
		return g, false
	}
	header, rest := []byte(key[:keyHeader]), key[keyHeader:]
	length := int(binary.BigEndian.Uint16(header[8:]))
	if length > len(rest) {
		return g, false
	}
	return group{int64(binary.BigEndian.Uint64(header)), rest[:length], rest[length:], header[10]}, true
}
