package rule

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
)

const maxPath = 128 // bytes

// Path names a field of a JSON object, from the outermost object inwards.
type Path []string

// Name returns the field's name in a summary.
func (p Path) Name() string { return strings.Join(p, ".") }

// String returns the path as a rule has it: a.b, or "Unit Price".
func (p Path) String() string {
	return join(p, func(name string) string {
		if strings.ContainsFunc(name, needsQuotes) {
			return `"` + name + `"`
		}
		return name
	}, ".")
}

// needsQuotes matches the rule's own punctuation and that of expressions. Otherwise "price*count"
// would pass as a name, and every reading would be unreadable.
func needsQuotes(c rune) bool {
	return unicode.IsSpace(c) || strings.ContainsRune(".,=;'`*+/$|&<>()[]{}“”„‘’", c)
}

func parsePath(text string) (Path, error) {
	var path Path
	for _, name := range split(text, func(c rune) bool { return c == '.' }) {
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
			return nil, fmt.Errorf("a rule takes names such as temp or motor.temp, and no expressions, wildcards or indexes; if the field has just this name, write it in double quotes: %q", name)
		}
		path = append(path, name)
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
