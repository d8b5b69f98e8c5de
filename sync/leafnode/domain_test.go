package leafnode

import (
	"strings"
	"testing"

	"petiole/internal/fleet/names"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
)

func TestDomainOfAnInvitedEdge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		known := names.New("")
		t.Cleanup(known.Close)
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, Names: known})
		p := hub.join("old", `,"domain":"s1"`)
		p.say("LS+ $JS.s1.API.>", "LS+ cmd")
		crossing := func() int {
			hub.publish("$JS.s1.API.INFO", "", "x")
			hub.publish("cmd", "", "x")
			return len(p.messages()) / 2
		}
		same(t, crossing(), 2)
		known.SetInvited([]names.Claim{{Account: hub.acc.Name(), Name: "s1", Label: "s1", Kind: names.Invited, Use: names.Domain, Holder: "key"}})
		same(t, crossing(), 1)
		same(t, len(known.Conflicts()), 1)
		same(t, strings.Contains(known.Conflicts()[0], "remove its remote"), true)
		known.SetInvited(nil)
		same(t, crossing(), 2)
	})
}

func TestDomainBehindALeafNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		known := names.New("")
		t.Cleanup(known.Close)
		known.SetInvited([]names.Claim{{Account: "$G", Name: "s1", Label: "s1", Kind: names.Invited, Use: names.Domain, Holder: "key"}})
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, Names: known})
		p := hub.join("region", `,"domain":"region"`)
		p.say("LS+ $JS.s1.API.INFO", "LS+ $JS.s1.API.STREAM.>", "LS+ $JS.s2.API.INFO")
		hub.publish("$JS.s1.API.INFO", "", "x")
		hub.publish("$JS.s2.API.INFO", "", "x")
		same(t, len(p.messages())/2, 1)
		p.say("LS- $JS.s1.API.INFO")
		same(t, len(known.Conflicts()), 1)
		same(t, strings.Contains(known.Conflicts()[0], "end the subscription below $JS.s1.API"), true)
		p.say("LS- $JS.s1.API.STREAM.>")
		same(t, len(known.Conflicts()), 0)
	})
}
