// Package topic maps MQTT's topic names and filters to NATS subjects, and subjects back to names.
//
// Each level of a topic becomes one token of a subject. A level never contains "/", so a token can
// use it to escape what NATS does not allow:
//
//	level                            token
//	empty                            /
//	exactly * or >                   /2A or /3E
//	with a dot                       // for the dot
//	with space, tab, CR, LF, FF, DEL /20, /09, /0D, /0A, /0C, /7F for it
//
// No two names have the same subject. Every topic that nats-server accepts has the same subject
// there, except one with a level that is exactly * or >.
package topic

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"petiole/internal/nats/access/guard"
)

// MaxLen is the most bytes in a topic name or filter.
const MaxLen = 1<<16 - 1

// Chars is a topic or a subject, as string or as bytes.
type Chars interface{ ~string | ~[]byte }

// escapes has the replacement of each byte that a token cannot contain.
var escapes = [256]string{'.': "//", ' ': "/20", '\t': "/09", '\r': "/0D", '\n': "/0A", '\f': "/0C", 0x7F: "/7F"}

// ValidName reports whether a message may have this topic: it is UTF-8 of 1 to MaxLen bytes, without
// U+0000 and without wildcards.
func ValidName(name []byte) bool {
	return validText(name) && !bytes.ContainsAny(name, "+#")
}

func validText(s []byte) bool {
	return len(s) > 0 && len(s) <= MaxLen && utf8.Valid(s) && bytes.IndexByte(s, 0) < 0
}

// AppendSubject appends the subject of a valid topic name. It is at most 3*len(name)+1 bytes long.
func AppendSubject[T Chars](dst []byte, name T) []byte {
	out := append(dst, name...)
	if replaceSeparators(out[len(dst):], '/', '.') {
		return out
	}
	dst = out[:len(dst)]
	for start := 0; ; {
		end := start
		for end < len(name) && name[end] != '/' {
			end++
		}
		dst = appendToken(dst, name[start:end])
		if end == len(name) {
			return dst
		}
		dst, start = append(dst, '.'), end+1
	}
}

// replaceSeparators converts the usual topic or subject in place: its parts are not empty, and have
// only ordinary bytes. For any other it reports false, and b is then garbage.
func replaceSeparators(b []byte, from, to byte) bool {
	start := 0
	for i, c := range b {
		if ordinary[c] {
			continue
		}
		if c != from || i == start {
			return false
		}
		b[i], start = to, i+1
	}
	return start < len(b)
}

func appendToken[T Chars](dst []byte, level T) []byte {
	switch string(level) {
	case "":
		return append(dst, '/')
	case "*":
		return append(dst, "/2A"...)
	case ">":
		return append(dst, "/3E"...)
	}
	for i := range len(level) {
		if escape := escapes[level[i]]; escape != "" {
			dst = append(dst, escape...)
		} else {
			dst = append(dst, level[i])
		}
	}
	return dst
}

// AppendName appends the topic name whose subject this is. If no valid name has that subject, it
// returns dst unchanged and false.
func AppendName[T Chars](dst []byte, subject T) (_ []byte, ok bool) {
	out := append(dst, subject...)
	if len(subject) <= MaxLen && replaceSeparators(out[len(dst):], '.', '/') {
		return out, true
	}
	out = out[:len(dst)]
	for start := 0; ; {
		end := start
		for end < len(subject) && subject[end] != '.' {
			end++
		}
		out, ok = appendLevel(out, subject[start:end])
		if !ok || end == len(subject) && !ValidName(out[len(dst):]) {
			return dst, false
		}
		if end == len(subject) {
			return out, true
		}
		out, start = append(out, '/'), end+1
	}
}

// ordinary marks the bytes that mean the same in a token and in a level, and are valid in both.
var ordinary = func() (table [256]bool) {
	for c := byte(1); c < utf8.RuneSelf; c++ {
		table[c] = escapes[c] == "" && strings.IndexByte("/+#*>", c) < 0
	}
	return table
}()

// appendLevel reverses appendToken. It reports false for a token that appendToken never writes.
func appendLevel[T Chars](dst []byte, token T) (_ []byte, ok bool) {
	switch string(token) {
	case "", "*", ">":
		return dst, false
	case "/":
		return dst, true
	case "/2A":
		return append(dst, '*'), true
	case "/3E":
		return append(dst, '>'), true
	}
	for len(token) > 0 {
		c, n := token[0], 1
		if c == '/' {
			c, n = unescape(token)
		} else if escapes[c] != "" {
			n = 0
		}
		if n == 0 {
			return dst, false
		}
		dst, token = append(dst, c), token[n:]
	}
	return dst, true
}

// unescape returns the byte whose escape begins s, and the escape's length. That is 0 if there is none.
func unescape[T Chars](s T) (c byte, n int) {
	for _, c := range []byte(". \t\r\n\f\x7F") {
		if escape := escapes[c]; len(s) >= len(escape) && string(s[:len(escape)]) == escape {
			return c, len(escape)
		}
	}
	return 0, 0
}

// Reserved reports whether a subject, or the subject of a filter, lies in a part of the subject space
// that controls the server or holds buckets. MQTT clients may not publish there. They may subscribe
// only where [BrokerStatus] is true.
func Reserved[T Chars](subject T) bool { return guard.Classify(subject).Controls() }
