package catalog

import (
	"cmp"
	"strings"

	"petiole/internal/nats/access/accounts"
)

// ID identifies a stream. Names are unique only within an account.
type ID struct{ Account, Name string }

// String names the stream in log messages. It omits the global account.
func (id ID) String() string { return accounts.Label(id.Account, id.Name) }

// ID returns the stream's account and name.
func (r *Record) ID() ID {
	return ID{cmp.Or(r.Account, accounts.Global), r.Name}
}

func (id ID) Compare(o ID) int {
	return cmp.Or(strings.Compare(id.Account, o.Account), strings.Compare(id.Name, o.Name))
}

// KeyAccount is the key under which a stream's store saves the name of the stream's account. It
// keeps the stream in the right account if its catalog record is lost. Streams of [accounts.Global]
// do not have the key.
const KeyAccount = "account"

// RestoreSuffix ends the name under which a stream is filled from a backup. No client can use such a
// name, because it has a dot.
const RestoreSuffix = ".restore"

// Restoring reports whether the stream is being filled from a backup.
func (id ID) Restoring() bool { return strings.HasSuffix(id.Name, RestoreSuffix) }
