package leafnode

import (
	"testing"
	"testing/synctest"

	"petiole/internal/nats/broker"
)

// A leaf node that may not subscribe to inboxes does not hear the answers to an edge's either.
func TestDenialInsideLinkReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const link = "_PR_.AAAAAAAAAAAAAAAA.TTTTTTTTTTTT."
		rights := &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: []string{"_INBOX.>"}}}
		hub := newNode(t, broker.Options{Users: []broker.User{{Name: "u", Password: "p", Permissions: rights}}}, Options{Listener: &Listener{}})
		p := hub.join("a", `,"user":"u","pass":"p"`)
		p.say("LS+ _PR_.>")
		hub.publish(link+"_INBOX.a", "", "x")
		hub.publish(link+"other", "", "x")
		same(t, p.messages(), "[LMSG "+link+"other 1 x]")
	})
}
