package sink

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"petiole/internal/base/lazyregexp"
)

// Text recognizes what an operator has given to name a customer. Rows and messages both come to it, so the database
// never gets the text, and cannot log it.
type Text struct{ spellings []spelling }

// spelling is the text with or without its JSON escapes.
type spelling struct {
	pattern *regexp.Regexp // for lower case
	piece   []byte         // a part of each match, which is quick to look for
}

var (
	// separator has the blanks that PostgreSQL adds to JSON, or takes from it.
	separator  = lazyregexp.New(`\s*([:,])\s*`)
	jsonEscape = lazyregexp.New(`\\["\\/bfnrt]|(?:\\u[0-9A-Fa-f]{4})+`)
	// layout matches what depends on how a payload is written: a brace, a comma or bracket outside a string, and a
	// field's number with an exponent.
	layout = lazyregexp.New(`[{}]|(?:^|")\s*[],]|[,[]\s*(?:"|$)|"\s*:[^"]*(?:[][,]|\d[eE])`)
)

// DependsOnLayout reports whether a text may be in a message, but not in its row. PostgreSQL sorts the fields of JSON,
// and writes blanks and numbers in its own way. A search for such a text would miss rows.
func DependsOnLayout(s string) bool { return layout().MatchString(s) }

// wordChars has only ASCII, because some scripts put no blanks between their words.
const wordChars = "0123456789abcdefghijklmnopqrstuvwxyz"

// NewText returns the Text for s, which is UTF-8.
func NewText(s string) *Text {
	t := &Text{}
	for _, form := range slices.Compact([]string{s, string(withoutEscapes([]byte(s)))}) {
		if form = strings.TrimSpace(form); form != "" {
			t.spellings = append(t.spellings, newSpelling(form))
		}
	}
	return t
}

func newSpelling(s string) spelling {
	s = strings.ToLower(s)
	pattern := separator().ReplaceAllString(regexp.QuoteMeta(s), `\s*${1}\s*`)
	if strings.Contains(wordChars, s[:1]) {
		pattern = `(?:^|[^` + wordChars + `])` + pattern
	}
	if strings.Contains(wordChars, s[len(s)-1:]) {
		pattern += `(?:$|[^` + wordChars + `])`
	}
	t := spelling{pattern: regexp.MustCompile(pattern)}
	for _, piece := range separator().Split(s, -1) {
		if len(piece) > len(t.piece) {
			t.piece = []byte(piece)
		}
	}
	return t
}

// IsText reports whether b is text in UTF-8, so that a search can read it.
func IsText(b []byte) bool { return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 }

// In reports whether one of the parts has the text as a whole word, whatever its case, its JSON escapes, and its
// blanks around a colon or comma.
func (t *Text) In(parts ...[]byte) bool {
	for _, part := range parts {
		hasEscapes := bytes.IndexByte(part, '\\') >= 0
		if t.plainlyIn(part) || hasEscapes && t.plainlyIn(withoutEscapes(part)) {
			return true
		}
	}
	return false
}

func (t *Text) plainlyIn(part []byte) bool {
	lower := bytes.ToLower(part)
	return slices.ContainsFunc(t.spellings, func(s spelling) bool {
		return bytes.Contains(lower, s.piece) && s.pattern.Match(lower)
	})
}

func withoutEscapes(b []byte) []byte { return jsonEscape().ReplaceAllFunc(b, unescape) }

func unescape(escape []byte) []byte {
	var s string
	_ = json.Unmarshal([]byte(`"`+string(escape)+`"`), &s) // jsonEscape matches only valid ones
	return []byte(s)
}
