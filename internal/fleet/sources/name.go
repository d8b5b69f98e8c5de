package sources

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

const (
	maxName   = 256 // bytes; a longer name ends with its digest
	shortName = 64  // bytes in a [Summary]
)

// appendTokens appends the selected tokens of a subject, or all if it has none of them.
func appendTokens(b []byte, subject string, selected uint64) []byte {
	start := len(b)
	for rest := subject; selected != 0 && rest != ""; selected >>= 1 {
		var token string
		token, rest, _ = strings.Cut(rest, ".")
		if selected&1 != 0 {
			b = append(append(b, token...), '.')
		}
	}
	if len(b) == start {
		return append(b, subject...)
	}
	return b[:len(b)-1]
}

// firstParts cuts a tag's name at its nth dot or slash.
func firstParts(tag []byte, n int) []byte {
	if n == 0 {
		return nil
	}
	for i, c := range tag {
		if i > 0 && (c == '.' || c == '/') {
			n--
			if n == 0 {
				return tag[:i]
			}
		}
	}
	return tag
}

func appendWord(b, word []byte) []byte {
	if len(word) == 0 {
		return b
	}
	return append(append(b, ' '), word...)
}

func subjectOf(name string) string {
	subject, _, _ := strings.Cut(name, " ")
	return subject
}

func bounded(name []byte) []byte {
	if len(name) <= maxName {
		return name
	}
	return fmt.Appendf(name[:maxName:maxName], "#%.8x", sha256.Sum256(name))
}

// Shorten cuts a name for a report. As a pattern, the result still matches the name.
func Shorten(name string) string {
	if len(name) > shortName {
		name = name[:shortName-1] + "\xff"
	}
	return strings.ToValidUTF8(name, "*")
}

// matches reports whether name fits a pattern, in which * is any text.
func matches(pattern, name string) bool {
	part, pattern, wild := strings.Cut(pattern, "*")
	name, ok := strings.CutPrefix(name, part)
	for ok && wild {
		part, pattern, wild = strings.Cut(pattern, "*")
		if !wild {
			return strings.HasSuffix(name, part)
		}
		_, name, ok = strings.Cut(name, part)
	}
	return ok && name == ""
}
