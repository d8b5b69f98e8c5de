package reduce

import (
	"bytes"
	"strings"
	"unicode/utf8"
)

// maxDepth limits the nesting of a payload, and so the scanner's stack.
const maxDepth = 1000

// scanner checks JSON and finds an object's members in one pass, without allocating. json.Valid
// alone would take most of a reading's time. Each method reads one element, and reports whether it
// is well formed.
type scanner struct {
	text      []byte
	at, depth int
}

// scanObject calls visit for each member, and reports whether text is one JSON object.
func scanObject(text []byte, visit func(name, value []byte)) bool {
	s := scanner{text: text}
	return s.object(visit) && s.at == len(text)
}

// scanRecords calls visit for each member of the objects in an array, and end after each object. It
// reports whether text is one JSON array.
func scanRecords(text []byte, visit func(name, value []byte), end func()) bool {
	s := scanner{text: text}
	return s.list('[', ']', func() bool {
		if s.peek() != '{' {
			return s.value()
		}
		ok := s.object(visit)
		end()
		return ok
	}) && s.at == len(text)
}

// IsCompound reports whether text begins like a JSON object or array.
func IsCompound(text []byte) bool { return len(text) > 0 && (text[0] == '{' || text[0] == '[') }

// isBroken reports whether text only begins like one.
func isBroken(text []byte) bool { return IsCompound(text) && !IsValue(text) }

// IsValue is a faster json.Valid that refuses blanks around the value, and very deep nesting.
func IsValue(text []byte) bool {
	s := scanner{text: text}
	return s.value() && s.at == len(text)
}

func (s *scanner) peek() byte {
	if s.at < len(s.text) {
		return s.text[s.at]
	}
	return 0
}

func (s *scanner) accept(c byte) bool {
	if s.peek() != c {
		return false
	}
	s.at++
	return true
}

func (s *scanner) skipBlanks() {
	for c := s.peek(); c == ' ' || c == '\n' || c == '\t' || c == '\r'; c = s.peek() {
		s.at++
	}
}

// mark accepts punctuation, which blanks may precede.
func (s *scanner) mark(c byte) bool {
	s.skipBlanks()
	return s.accept(c)
}

// list reads items between brackets, separated by commas.
func (s *scanner) list(opening, closing byte, item func() bool) bool {
	if s.depth == maxDepth || !s.accept(opening) {
		return false
	}
	if s.mark(closing) {
		return true
	}
	s.depth++
	for more := true; more; more = s.mark(',') {
		s.skipBlanks()
		if !item() {
			return false
		}
	}
	s.depth--
	return s.accept(closing)
}

// members reads an object. value must read the value of the named member.
func (s *scanner) members(value func(name []byte) bool) bool {
	return s.list('{', '}', func() bool {
		name, ok := s.name()
		return ok && value(name)
	})
}

func (s *scanner) object(visit func(name, value []byte)) bool {
	return s.list('{', '}', func() bool {
		name, ok := s.name()
		start := s.at
		ok = ok && s.value()
		if ok && visit != nil {
			visit(name, s.text[start:s.at])
		}
		return ok
	})
}

// name reads up to the value of a member.
func (s *scanner) name() (name []byte, ok bool) {
	start := s.at
	plain, ok := s.quoted()
	name = s.text[start:s.at]
	if !ok || !s.mark(':') {
		return nil, false
	}
	s.skipBlanks()
	if plain {
		return name[1 : len(name)-1], true
	}
	return unquote(name), true
}

func (s *scanner) value() bool {
	switch s.peek() {
	case '"':
		_, ok := s.quoted()
		return ok
	case '{':
		return s.object(nil)
	case '[':
		return s.list('[', ']', s.value)
	case 't', 'f', 'n':
		return s.word("true") || s.word("false") || s.word("null")
	}
	return s.number()
}

func (s *scanner) word(w string) bool {
	if !bytes.HasPrefix(s.text[s.at:], []byte(w)) {
		return false
	}
	s.at += len(w)
	return true
}

// quoted reads a string. A plain one has only ASCII characters and no escapes.
func (s *scanner) quoted() (plain, ok bool) {
	if !s.accept('"') {
		return false, false
	}
	plain = true
	for text, i := s.text, s.at; i < len(text) && text[i] >= ' '; i++ {
		switch c := text[i]; {
		case c == '"':
			s.at = i + 1
			return plain, true
		case c == '\\':
			if !isEscape(text[i+1:]) {
				return false, false
			}
			plain = false
			i++
		case c >= utf8.RuneSelf:
			plain = false
		}
	}
	return false, false
}

// isEscape checks what follows a backslash.
func isEscape(text []byte) bool {
	if len(text) > 4 && text[0] == 'u' {
		return len(bytes.Trim(text[1:5], "0123456789abcdefABCDEF")) == 0
	}
	return len(text) > 0 && strings.IndexByte(`"\/bfnrt`, text[0]) >= 0
}

func (s *scanner) number() bool {
	s.accept('-')
	if !s.accept('0') && !s.digits() || s.accept('.') && !s.digits() {
		return false
	}
	if !s.accept('e') && !s.accept('E') {
		return true
	}
	if !s.accept('+') {
		s.accept('-')
	}
	return s.digits()
}

func (s *scanner) digits() bool {
	start := s.at
	for s.peek()-'0' <= 9 {
		s.at++
	}
	return s.at > start
}
