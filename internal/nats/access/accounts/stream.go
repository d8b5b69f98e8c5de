package accounts

import (
	"cmp"
	"strings"
)

// StreamID names a stream. Names are unique only within an account.
//
// Account is never empty, so equal streams have equal IDs. Plans, reports and configurations write the global account
// as "". [StreamOf] reads that form, and [Short] gives it.
type StreamID struct{ Account, Name string }

// StreamOf returns the ID of a stream. account may be empty for the global one.
func StreamOf(account, name string) StreamID { return StreamID{cmp.Or(account, Global), name} }

// String is the stream's [Label].
func (id StreamID) String() string { return Label(id.Account, id.Name) }

// Compare orders streams by account, and then by name.
func (id StreamID) Compare(o StreamID) int {
	return cmp.Or(strings.Compare(id.Account, o.Account), strings.Compare(id.Name, o.Name))
}
