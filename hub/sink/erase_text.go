package sink

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"

	"petiole/internal/input/lazyregexp"
)

// Text recognizes what an operator has given to name a customer. Rows and messages both come to it, so the database
// never gets the text, and cannot log it.
type Text struct {
	pattern *regexp.Regexp // for lower case
	piece   []byte         // a part of each match, which is quick to look for
}

var (
	// separator has the blanks that PostgreSQL adds to JSON, or takes from it.
	separator  = lazyregexp.New(`\s*([:,])\s*`)
	jsonEscape = lazyregexp.New(`\\["\\/bfnrt]|(?:\\u[0-9A-Fa-f]{4})+`)
)

// wordChars has only ASCII, because some scripts put no blanks between their words.
const wordChars = "0123456789abcdefghijklmnopqrstuvwxyz"

// NewText returns the Text for s, which is UTF-8, and has more than blanks.
func NewText(s string) *Text {
	s = strings.ToLower(strings.TrimSpace(s))
	pattern := separator().ReplaceAllString(regexp.QuoteMeta(s), `\s*${1}\s*`)
	if strings.Contains(wordChars, s[:1]) {
		pattern = `(?:^|[^` + wordChars + `])` + pattern
	}
	if strings.Contains(wordChars, s[len(s)-1:]) {
		pattern += `(?:$|[^` + wordChars + `])`
	}
	t := &Text{pattern: regexp.MustCompile(pattern)}
	for _, piece := range separator().Split(s, -1) {
		if len(piece) > len(t.piece) {
			t.piece = []byte(piece)
		}
	}
	return t
}

// In reports whether one of the parts has the text as a whole word, whatever its case, its JSON escapes, and its
// blanks around a colon or comma.
func (t *Text) In(parts ...[]byte) bool {
	for _, part := range parts {
		hasEscapes := bytes.IndexByte(part, '\\') >= 0
		if t.plainlyIn(part) || hasEscapes && t.plainlyIn(jsonEscape().ReplaceAllFunc(part, unescape)) {
			return true
		}
	}
	return false
}

func (t *Text) plainlyIn(part []byte) bool {
	lower := bytes.ToLower(part)
	return bytes.Contains(lower, t.piece) && t.pattern.Match(lower)
}

func unescape(escape []byte) []byte {
	var s string
	_ = json.Unmarshal([]byte(`"`+string(escape)+`"`), &s) // jsonEscape matches only valid ones
	return []byte(s)
}
