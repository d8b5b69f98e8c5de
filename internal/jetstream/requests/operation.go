// Package requests reads what clients ask on $JS.API, checks it, and builds the documents that
// they are answered with. It has no engine: what a request does to streams is none of its business.
package requests

import (
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/wire"
)

// Operation is a request that the API knows. S serves it.
type Operation[S any] struct {
	Type   string // of its answer
	Args   int    // tokens after its name, or AnyArgs
	Inline bool   // it is short and does not wait for the log: the client's read loop serves it
	Serve  S
}

// AnyArgs is the Args of an operation that takes one token or more.
const AnyArgs = -1

// Operations are those of the API, by name ("STREAM.CREATE").
type Operations[S any] map[string]Operation[S]

// longestName is how many tokens the name of an operation has at most.
const longestName = 3

// Find returns the operation that a subject behind $JS.API. names, its name, and the tokens
// that follow it. Of two names of which one begins the other, the longer one counts.
func (o Operations[S]) Find(subject string) (op Operation[S], name string, args []string, ok bool) {
	tokens := strings.Split(subject, ".")
	for n := min(longestName, len(tokens)); n > 0; n-- {
		name = strings.Join(tokens[:n], ".")
		if op, ok = o[name]; ok {
			return op, name, tokens[n:], true
		}
	}
	return op, "", nil, false
}

// Check refuses a request with another number of tokens than the operation takes, or whose
// header asks for a later version of the API than this server's.
func (op *Operation[S]) Check(args []string, header []byte) error {
	if op.Args == AnyArgs && len(args) == 0 || op.Args != AnyArgs && len(args) != op.Args {
		return api.ErrBadRequest
	}
	if !SupportsLevel(header) {
		return api.ErrRequiredApiLevel
	}
	return nil
}

// SupportsLevel reports whether this server has the version of the API that a header asks for,
// if it does.
func SupportsLevel(header []byte) bool {
	level, ok := wire.HeaderValue(header, api.HeaderRequiredLevel)
	return !ok || api.SupportsLevel(level)
}
