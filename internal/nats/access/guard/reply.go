package guard

import "petiole/internal/base/subject"

// The form of ID and TAG in a subject that begins with [LinkPrefix].
const (
	LinkHubID     = "UP" // the ID if the request came from the hub
	LinkEdgeIDLen = 16   // otherwise the ID has this many characters of the edge's device key
	LinkTagLen    = 12   // in characters
)

// HasPrefix reports whether the subject begins with prefix.
func HasPrefix[S subject.Chars](s S, prefix string) bool {
	return len(s) >= len(prefix) && string(s[:len(prefix)]) == prefix
}

// MadeByLink reports whether s has the form _PR_.ID.TAG.X. Permissions apply to X then. Any other
// subject with that prefix is an ordinary one.
func MadeByLink[S subject.Chars](s S) bool {
	if !HasPrefix(s, LinkPrefix) {
		return false
	}
	id, rest := cut(s[len(LinkPrefix):])
	tag, _ := cut(rest)
	isKey := len(id) == LinkEdgeIDLen
	for i := 0; isKey && i < len(id); i++ {
		isKey = 'A' <= id[i] && id[i] <= 'Z' || '2' <= id[i] && id[i] <= '7'
	}
	return (isKey || string(id) == LinkHubID) && len(tag) == LinkTagLen && len(tag) < len(rest)
}

// Inner returns a reply subject without the prefixes that links and gateways have added. Either may
// wrap the other.
func Inner[S subject.Chars](s S) S {
	for HasPrefix(s, LinkPrefix) || HasPrefix(s, GatewayPrefix) {
		rest := s
		for range 3 {
			_, rest = cut(rest)
		}
		if len(rest) == 0 {
			break
		}
		s = rest
	}
	return s
}

// ClassifyReply returns the class of the subject that a response to reply ends at.
func ClassifyReply[S subject.Chars](reply S) Class { return Classify(Inner(reply)) }
