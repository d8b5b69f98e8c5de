// Package requests parses and validates $JS.API requests and builds their responses. It does not
// depend on the engine and does not change streams.
package requests

import (
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

// Operation describes one kind of API request. S is the type of its handler.
type Operation[S any] struct {
	Type   string // response type
	Args   int    // number of subject tokens after the name, or AnyArgs
	Inline bool   // runs in the client's read loop, so it must be short and not wait for the log
	Serve  S
}

// AnyArgs is the Args of an operation that takes one token or more.
const AnyArgs = -1

// Operations maps operation names, such as "STREAM.CREATE", to operations.
type Operations[S any] map[string]Operation[S]

// longestName is the maximum number of tokens in an operation name.
const longestName = 3

// Find looks up the part of a subject after "$JS.API.". It returns the operation, its name and the
// remaining tokens. The longest matching name wins.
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

// Check rejects a request that has the wrong number of tokens or requires a higher API level.
func (op *Operation[S]) Check(args []string, header []byte) error {
	if op.Args == AnyArgs && len(args) == 0 || op.Args != AnyArgs && len(args) != op.Args {
		return api.ErrBadRequest
	}
	if !SupportsLevel(header) {
		return api.ErrRequiredApiLevel
	}
	return nil
}

// SupportsLevel reports whether this server supports the API level that a header requires. It
// returns true if the header requires none.
func SupportsLevel(header []byte) bool {
	level, ok := wire.HeaderValue(header, api.HeaderRequiredLevel)
	return !ok || api.SupportsLevel(level)
}
