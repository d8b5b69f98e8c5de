package frame

import (
	"errors"
	"fmt"
	"strings"
)

// ErrIsolated says that the hub's node is cut off from its cluster. The hub then closes the
// connection, so that the edge tries another node.
var ErrIsolated = errors.New("this node of the hub reaches no majority of its cluster; the edge keeps its messages and tries the other nodes")

// ErrorOf converts err to the error that is sent to the peer.
func ErrorOf(err error, code Code) *Error {
	if fe, ok := errors.AsType[*Error](err); ok {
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

// ErrExportTakenOver ends an export on an edge's previous connection when a new connection opens the same
// export. If the previous connection is still alive, it belongs to a clone of the edge. The error
// code makes the clone wait, or the two would displace each other in a tight loop.
var ErrExportTakenOver = &Error{
	Code: CodeBusy,
	Text: ExportTakenOver + "; if this edge has been cloned, run `edge storage reset` on each clone that has no waiting messages",
}

// ExportTakenOver is the cause without the advice. It must not change: it tells this error from others with its code.
const ExportTakenOver = "another connection with the same device key has taken over the export"

// IsExportTakenOver reports whether err is a peer's [ErrExportTakenOver].
func IsExportTakenOver(err error) bool {
	fe, ok := errors.AsType[*Error](err)
	return ok && fe.Code == CodeBusy && strings.HasPrefix(fe.Text, ExportTakenOver)
}
