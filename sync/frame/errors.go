package frame

import (
	"errors"
	"fmt"
)

// ErrIsolated says that the hub's node is cut off from its cluster. The hub then closes the
// connection, so that the edge tries another node.
var ErrIsolated = errors.New("this node of the hub reaches no majority of its cluster; the edge keeps its messages and tries the other nodes")

// ErrorOf converts err to the error that is sent to the peer.
func ErrorOf(err error, code Code) *Error {
	var fe *Error
	if errors.As(err, &fe) {
		return fe
	}
	switch {
	case errors.Is(err, ErrTooLarge):
		code = CodeTooLarge
	case errors.Is(err, ErrMalformed), errors.Is(err, ErrChecksum),
		errors.Is(err, ErrUnknownType), errors.Is(err, ErrChain):
		code = CodeProtocol
	}
	return &Error{Code: code, Text: err.Error()}
}

// CodeOf returns the code of a [*Error], and CodeNone for other errors.
func CodeOf(err error) Code {
	if fe := (*Error)(nil); errors.As(err, &fe) {
		return fe.Code
	}
	return CodeNone
}

// Errorf returns an error with a code and a formatted text.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}
