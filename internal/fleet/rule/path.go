package rule

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"petiole/internal/base/lazyregexp"
)

const maxPath = 128 // bytes

// indexMark begins the step of a path that is an index. No name has it.
const indexMark = `\`

// lastIndex matches a name that ends with an index.
var lastIndex = lazyregexp.New(`^(.+)\[(0|[1-9][0-9]{0,5})\]$`)

// Path names a field of a JSON object, from the outermost object inwards. Each step is a member's name, or an [Index].
type Path []string

// Index returns the element of an array that a step of a path selects, if it does.
func Index(step string) (int, bool) {
	digits, ok := strings.CutPrefix(step, indexMark)
	if !ok {
		return 0, false
	}
	n, err := strconv.Atoi(digits)
	return n, err == nil
}

func (p Path) hasIndex() bool {
	return slices.ContainsFunc(p, func(step string) bool { return strings.HasPrefix(step, indexMark) })
}

// Name returns the field's name in a summary.
func (p Path) Name() string { return p.format(false) }

// String returns the path as a rule has it: a.b, a[0], or "Unit Price".
func (p Path) String() string { return p.format(true) }

func (p Path) format(quotes bool) (text string) {
	dot := ""
	for _, step := range p {
		switch digits, isIndex := strings.CutPrefix(step, indexMark); {
		case isIndex:
			text += "[" + digits + "]"
		case quotes && strings.ContainsFunc(step, needsQuotes):
			text += dot + `"` + step + `"`
		default:
			text += dot + step
		}
		dot = "."
	}
	return text
}

// needsQuotes matches the rule's own punctuation and that of expressions. Otherwise "price*count"
// would pass as a name, and every reading would be unreadable.
func needsQuotes(c rune) bool {
	return unicode.IsSpace(c) || strings.ContainsRune(".,=;'`*+/$|&<>()[]{}“”„‘’", c)
}

func parsePath(text string) (Path, error) {
	var path Path
	for _, name := range split(text, func(c rune) bool { return c == '.' }) {
		var indexes Path
		for m := lastIndex().FindStringSubmatch(name); m != nil; m = lastIndex().FindStringSubmatch(name) {
			name, indexes = m[1], slices.Insert(indexes, 0, indexMark+m[2])
		}
		quoted := len(name) >= 2 && name[0] == '"' && name[len(name)-1] == '"'
		if quoted {
			name = name[1 : len(name)-1]
		}
		switch {
		case name == "":
			return nil, errors.New("a field's name is empty; write one such as temp or motor.temp")
		case strings.ContainsAny(name, `"\`) || strings.ContainsFunc(name, unicode.IsControl):
			return nil, errors.New("a field's name cannot contain a double quote, a backslash or a control character")
		case !quoted && strings.ContainsFunc(name, needsQuotes):
			return nil, fmt.Errorf("a rule takes names such as temp, motor.temp or phases[0], and no expressions or wildcards; if the field has just this name, write it in double quotes: %q", name)
		}
		path = append(append(path, name), indexes...)
	}
	if len(path.Name()) > maxPath {
		return nil, fmt.Errorf("a field's name may have at most %d bytes", maxPath)
	}
	return path, nil
}

// split cuts text at each separator outside double quotes.
func split(text string, separates func(rune) bool) (parts []string) {
	start, quoted := 0, false
	for i, c := range text {
		if c == '"' {
			quoted = !quoted
		} else if !quoted && separates(c) {
			parts, start = append(parts, text[start:i]), i+len(string(c))
		}
	}
	return append(parts, text[start:])
}
