package leafnode

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petiole/internal/nats/broker"
)

// restricted returns a hub, and a peer whose user has the denials in both directions.
func restricted(t *testing.T, deny ...string) (*node, *peer) {
	p := broker.SubjectPermission{Deny: deny}
	users := []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Publish: p, Subscribe: p}}, {Name: "all", Password: "p"}}
	hub := newNode(t, broker.Options{Users: users}, Options{Listener: &Listener{}})
	return hub, hub.join("site", `,"user":"u","pass":"p"`)
}

func TestRollupNeedsAllOfItsPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hdr = "NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"
		hub, p := restricted(t, "dev.secret")
		got, pub := hub.listen("*.*", ""), hub.acc.NewPublisher()
		for _, pattern := range []string{"dev.*", "open.*"} {
			p.say(fmt.Sprintf("HMSG %s %d %[2]d", pattern, len(hdr)), hdr)
		}
		same(t, got(), "[open.*]")
		p.say("LS+ *.*")
		pub.Publish("dev.*", "", []byte(hdr), nil)
		pub.Publish("open.*", "", []byte(hdr), nil)
		pub.Flush()
		same(t, p.messages(), "[HMSG open.* 30 30 NATS/1.0 Nats-Rollup: sub]")
		same(t, hub.list(true)[0].info().Dropped, Drops{causeDenied: 2})
	})
}

func TestDeniedAcksInAnyForm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, p := restricted(t, "$JS.ACK.JOBS.>")
		acks, own := hub.listen("$JS.ACK.>", ""), hub.list(true)[0].replies.acks.own
		for _, rest := range []string{"JOBS.w.1.2.3.4.5", "_.h.JOBS.w.1.2.3.4.5", "OPEN.w.1.2.3.4.5"} {
			p.say("LMSG "+own+rest+" 0", "")
		}
		same(t, acks(), "[$JS.ACK.OPEN.w.1.2.3.4.5]")

		// The peer names another leaf's job as its reply subject. The answer returns to the peer.
		other, requests := hub.join("other", `,"user":"all","pass":"p","domain":"far"`), hub.listen("svc", "")
		job := hub.list(true)[1].replies.acks.prefix + "JOBS.w.1.2.3.4.5"
		p.say("LMSG svc "+job+" 0", "")
		reply := strings.Fields(requests()[0])[1]
		hub.publish(reply, "", "")
		same(t, other.messages(), "[]")
		same(t, string(hub.list(true)[0].replies.acks.unwrap([]byte(reply))), job)
	})
}
