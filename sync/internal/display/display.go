// Package display cleans and shortens text that crosses the link, for logs and status.
package display

import (
	"strings"
	"unicode/utf8"

	"petiole/internal/base/escape"
)

// Printable truncates a name from a peer and replaces its unsafe characters, for logs and displays.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if escape.Unsafe(r) || r == utf8.RuneError {
			return '?'
		}
		return r
	}, cut(s, 128))
}

// Readable replaces the unsafe characters in a peer's text of any length.
func Readable(s string) string {
	var clean strings.Builder
	for s != "" {
		part := cut(s, 128)
		clean.WriteString(Printable(part))
		s = s[len(part):]
	}
	return clean.String()
}

// cut truncates s to at most n bytes, at a character boundary.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for i := n; i > n-utf8.UTFMax; i-- {
		if utf8.RuneStart(s[i]) {
			return s[:i]
		}
	}
	return s[:n] // not valid UTF-8
}

// Shorten returns at most n bytes of an error's text. It leaves out the middle, because the remedy
// comes last.
func Shorten(s string, n int) string {
	const gap = "…"
	switch {
	case len(s) <= n:
		return s
	case n < len(gap):
		return ""
	}
	n -= len(gap)
	return cut(s, n/3) + gap + strings.ToValidUTF8(s[len(s)-(n-n/3):], "")
}
