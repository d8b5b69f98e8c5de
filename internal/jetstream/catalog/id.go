package catalog

import (
	"strings"

	"petiole/internal/nats/access/accounts"
)

// ID returns the stream's account and name.
func (r *Record) ID() accounts.StreamID {
	return accounts.StreamOf(r.Account, r.Name)
}

// KeyAccount is the key under which a stream's store saves the name of the stream's account. It
// keeps the stream in the right account if its catalog record is lost. Streams of [accounts.Global]
// do not have the key.
const KeyAccount = "account"

// RestoreSuffix ends the name under which a stream is filled from a backup. No client can use such a
// name, because it has a dot.
const RestoreSuffix = ".restore"

// Restoring reports whether a stream is being filled from a backup.
func Restoring(id accounts.StreamID) bool { return strings.HasSuffix(id.Name, RestoreSuffix) }
