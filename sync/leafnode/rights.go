package leafnode

import (
	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// rights say what crosses a connection. They do not change while it lasts.
type rights struct {
	send, receive guard.Permission
	// user holds the permissions of an accepted peer, which it has been told. It is nil if the peer
	// has all permissions, or if this server has dialed.
	user *broker.Permissions
}

func hasPrefix[S subject.Chars](s S, prefix string) bool {
	return guard.HasPrefix(s, prefix)
}
