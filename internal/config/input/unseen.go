package input

import (
	"fmt"
	"unicode"
	"unicode/utf8"
)

// Unseen describes a character that makes text differ from what it looks like, and how to correct it.
// It returns "" if there is none. The results do not quote text, which may be a password.
func Unseen(text string) (what, remedy string) {
	var before rune
	for i, r := range text {
		inner := i > 0 && i+utf8.RuneLen(r) < len(text)
		switch {
		case r <= unicode.MaxASCII && unicode.IsSpace(r):
		case inner && (r == '\u200c' || r == '\u200d' || r == '\u3000'): // some scripts need these
		case unicode.IsSpace(r), unicode.In(r, unicode.Cc, unicode.Cf):
			return fmt.Sprintf("has the invisible character %U, which counts as part of it", r), "remove it, or type a plain blank in its place"
		case r >= '\u0300' && r <= '\u036f' && unicode.IsLetter(before):
			return fmt.Sprintf("has the accent %U as a separate character, so it differs from the same text as a keyboard types it", r), "type that letter again"
		}
		before = r
	}
	return "", ""
}
