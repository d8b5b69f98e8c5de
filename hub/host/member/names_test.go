package member_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/names"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
)

// Every node learns that two clusters have invited one name, and can tell the other cluster's commands
// from its own, whichever node has the gateway.
func TestNameOfTwoClusters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		net := simnet.New()
		near := nodetest.Start(t, nodetest.Options{Name: "near", Nodes: 1, Net: net, Gateways: []string{"far"}})
		far := nodetest.Start(t, nodetest.Options{Name: "far", Nodes: 3, Net: net, Gateways: []string{"near"}})
		rest(3 * time.Second)
		for i, n := range slices.Concat(near.Nodes, far.Nodes) {
			n.Node.Names.SetInvited([]names.Claim{{Account: "$G", Name: "s1", Label: "s1", Kind: names.Invited, Holder: fmt.Sprint(min(i, 1))}})
		}
		for _, n := range far.Nodes {
			got := make(chan string, 8)
			leaf := n.Broker.Account().NewLeaf(broker.LeafOptions{Send: func(m *broker.LeafMsg) { got <- fmt.Sprint(string(m.Data), " ", m.Foreign) }})
			_, plain := leaf.Subscribe("s1.cmd", "")
			_, leader := leaf.SubscribeLeader("$JS.s1.API.>", "$JS.s1", 1)
			if plain != nil || leader != nil {
				t.Fatal(plain, leader)
			}
			rest(time.Second)
			for _, subject := range []string{"s1.cmd", "$JS.s1.API.INFO"} {
				for want, c := range map[string]*nodetest.Cluster{"near true": near, "far false": far} {
					name, _, _ := strings.Cut(want, " ")
					if err := c.Connect(0).Publish(subject, []byte(name)); err != nil {
						t.Fatal(err)
					}
					if text := <-got; text != want {
						t.Errorf("%s arrives as %q, want %q", subject, text, want)
					}
				}
			}
			if list := n.Node.Names.Conflicts(); len(list) != 1 {
				t.Errorf("conflicts: %q", list)
			}
			leaf.Close()
		}

		// A cluster that is down may return, so the conflict lasts. A shop that joins meanwhile gets the name.
		near.Kill(0)
		rest(time.Minute)
		known := far.Nodes[0].Node.Names
		if list := known.Conflicts(); len(list) != 1 {
			t.Errorf("conflicts with a cluster that is down: %q", list)
		}
		for _, n := range far.Nodes {
			n.Node.Names.SetInvited([]names.Claim{{Account: "$G", Name: "s1", Label: "s1", Kind: names.Invited, Holder: "2", Since: time.Now().UnixNano()}})
		}
		rest(time.Second)
		if list := known.Conflicts(); len(list) > 0 {
			t.Errorf("conflicts of a shop that has joined since: %q", list)
		}
	})
}
