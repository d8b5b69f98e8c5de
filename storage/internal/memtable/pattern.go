package memtable

import "strings"

// Prefix returns the literal tokens that a pattern begins with. All selected names begin with them.
func Prefix(pattern string) string {
	literal, _ := cutLiteral(pattern)
	return literal
}

// cutLiteral splits a pattern before its first wildcard. rest is empty if there is no wildcard.
func cutLiteral(pattern string) (literal, rest string) {
	for rest = pattern; rest != "*" && rest != ">" && !strings.HasPrefix(rest, "*."); {
		_, after, more := strings.Cut(rest, ".")
		if !more {
			return pattern, ""
		}
		rest = after
	}
	return pattern[:len(pattern)-len(rest)], rest
}

// NextCandidate lets a caller that reads subject names in sorted order skip names that cannot match
// pattern. Given a name that does not match, it appends to dst a lower bound for the later names
// that do. more is false if no later name can match.
func NextCandidate(dst []byte, pattern, name string) (bound []byte, more bool) {
	const afterDot = '.' + 1
	for n := 0; ; { // invariant: name[:n] matches the pattern's tokens so far, and ends in a dot
		literal, rest := cutLiteral(pattern)
		if tail := name[n:]; rest == "" || !strings.HasPrefix(tail, literal) {
			switch {
			case tail < literal:
				return append(append(dst, name[:n]...), literal...), true
			case n == 0:
				return dst, false
			}
			return append(append(dst, name[:n-1]...), afterDot), true
		}
		n += len(literal)
		token := strings.IndexByte(name[n:], '.')
		if token <= 0 || rest == ">" {
			return append(append(dst, name...), 0), true
		}
		n += token + 1
		if rest == "*" { // the name has too many tokens
			return append(append(dst, name[:n-1]...), afterDot), true
		}
		pattern = rest[len("*."):]
	}
}
