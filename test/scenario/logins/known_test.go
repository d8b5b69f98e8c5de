package logins

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/secret"
	"petiole/test/scenario"
)

// leedsAddr is the address of the first shop's clients, beside a single hub.
const leedsAddr = "198.18.0.2"

func leeds(secret string) string { return password(secret, "leeds", "till") }

// shop returns the hub's report on the present computer of an edge.
func (c *chain) shop(name string) *fleet.Edge {
	c.T.Helper()
	r, err := c.hub.Edges()
	c.Must("edges", err)
	for i := range r.Edges {
		if r.Edges[i].Name == name {
			return &r.Edges[i]
		}
	}
	c.T.Fatalf("the hub does not list %s", name)
	return nil
}

// swap replaces the computer of leeds.
func (c *chain) swap(name, settings string, collect bool) *scenario.Machine {
	c.T.Helper()
	token, err := c.hub.Retire("leeds", collect, "")
	c.Must("replace", err)
	spare := c.Edge(settings, name)
	c.Must("join", spare.Join(token))
	time.Sleep(2 * settle)
	return spare
}

// failsLogin reports whether the hub has that alarm for leeds.
func (c *chain) failsLogin() bool {
	return c.shop("leeds").Conditions.Failing().Has(health.LoginFailing)
}

func (c *chain) forget(edge, addr string) error {
	err := c.hub.Do(upkeep.ForgetAddressCommand, upkeep.AddressRequest{Edge: edge, Address: addr}, &logins.ForgetResult{})
	time.Sleep(settle)
	return err
}

func (c *chain) wantError(err error, text string) {
	c.T.Helper()
	if !strings.Contains(fmt.Sprint(err), text) {
		c.T.Errorf("got %v, want %q", err, text)
	}
}

// checkPort reads the greeting of the port, and hangs up.
func (c *chain) checkPort(m *scenario.Machine) {
	socket, err := m.Dial(nats.DefaultPort)
	c.Must("dial", err)
	_, err = bufio.NewReader(socket).ReadString('\n')
	c.Must("read", err)
	c.Must("hang up", socket.Close())
}

func TestSuccessorKnowsTheClients(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		runWith(t, nodes, func(c *chain) {
			c.apply(everyShop(till("jan, feb")))
			old := c.open("leeds", consent)
			c.wantSale(true, old, leeds("jan"))
			time.Sleep(time.Minute)
			addr := c.shop("leeds").Logins.Uses[0].Addrs[0]
			old.PowerCut()
			c.hub.Stop()
			c.hub.Start()
			time.Sleep(time.Minute)

			spare := c.swap("spare", consent, false)
			if c.shop("leeds").FormerClients.Pending() {
				c.T.Error("the hub still keeps the clients")
			}
			cutPower := func() {
				spare.PowerCut()
				spare.Start()
				time.Sleep(time.Minute)
			}
			cutPower()
			c.wantRefusal(everyShop(till("feb")), "--skip-unready", "password jan of till is in use by "+addr)
			c.Must("forget", c.forget("leeds", addr))
			cutPower()
			c.apply(everyShop(till("feb")))
		})
	}
}

func TestTillThatCannotReachTheSpare(t *testing.T) {
	for _, spareHasTLS := range []bool{true, false} {
		run(t, func(c *chain) {
			block, trust := c.certificate("leeds")
			c.apply(everyShop(till("jan")))
			shop := c.open("leeds", consent+block)
			connect := func(trust *tls.Config) error {
				nc, err := c.dial(shop, "tls", nats.DefaultPort, nats.Secure(trust), nats.UserInfo("till", leeds("jan")))
				if err == nil {
					nc.Close()
				}
				time.Sleep(settle)
				return err
			}
			c.Must("log in", connect(trust))

			// The simulated clients have their machine's address, so the spare takes the place of the old computer.
			token, err := c.hub.Replace("leeds")
			c.Must("replace", err)
			shop.Stop()
			shop.ReplaceDisk(nil)
			block, spareTrust := c.certificate("leeds")
			shop.Configure(consent, "")
			if spareHasTLS {
				shop.Configure(consent+block, "")
			}
			shop.Start()
			c.Must("join", shop.Join(token))
			time.Sleep(2 * settle)
			for range 9 {
				if connect(trust) == nil {
					c.T.Fatal("the till trusts the spare")
				}
			}
			if !c.failsLogin() {
				c.T.Errorf("no alarm; the spare has TLS: %v", spareHasTLS)
			}
			reconfigure(c, shop, consent+block)
			c.Must("log in", connect(spareTrust))
			time.Sleep(time.Minute)
			if c.failsLogin() {
				c.T.Error("the alarm outlasts the login")
			}
		})
	}
}

func TestChecksOfThePortRaiseNothing(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		probe := func() {
			for range 9 {
				c.checkPort(shop)
				time.Sleep(settle)
			}
			c.wantAlarms("")
		}
		nc := c.stay(shop, leeds("jan"))
		probe()
		nc.Close()
		probe()
		shop.Stop()
		shop.Start()
		probe()
	})
}

func TestGuardCountsTheOldComputer(t *testing.T) {
	for name, end := range map[string]func(*chain, *scenario.Machine){
		"stop": func(_ *chain, old *scenario.Machine) { old.Stop() },
		"no link": func(c *chain, old *scenario.Machine) {
			old.PowerCut()
			time.Sleep(5 * time.Minute)
			c.wantRefusal(everyShop(till("feb")), "--skip-unready", "hub edges collect leeds --end")
			c.answer(c.hub, upkeep.CollectCommand, registry.CollectRequest{Edge: "leeds", End: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(c *chain) {
				c.apply(everyShop(till("jan, feb")))
				old := c.open("leeds", consent)
				c.swap("spare", consent, true)
				nc := c.stay(old, leeds("jan")) // the spare has never heard of it
				c.wantRefusal(everyShop(till("feb")), "--skip-unready", "at its old computer, password jan of till is in use by "+leedsAddr)
				c.wantError(c.forget("leeds", leedsAddr), "is connected to edge \"leeds (old)\"")
				c.Must("sell", sell(nc))
				end(c, old)
				time.Sleep(settle)
				c.apply(everyShop(till("feb")))
			})
		})
	}
}

func TestNeighbourHidesNoLockout(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("feb")))
		shop := c.open("leeds", consent)
		for range 6 {
			c.wantSale(false, shop, leeds("jan"))
			c.wantSale(true, shop, leeds("feb"))
		}
		if !c.failsLogin() {
			c.T.Error("no alarm")
		}
		c.wantUsage("user till: 1 client with feb\nuser till: locked out: " + leedsAddr)
		c.wantAlarms("") // it has stopped trying
	})
}

func TestSlipsRaiseNothing(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		c.stay(shop, leeds("jan"))
		c.wantSale(false, shop, "mistyped")
		c.wantAlarms("")

		c.apply(everyShop(till("feb")), "--force")
		for range 6 {
			c.wantSale(false, shop, leeds("jan"))
		}
		c.stay(shop, leeds("feb"))
		if c.failsLogin() {
			c.T.Error("the alarm outlasts the new password")
		}
	})
}

func TestRemovedUserGivesANote(t *testing.T) {
	const other = "{ user: scale, passwords: [jan] }"
	for _, tt := range []struct{ planned, file, word string }{
		{"jan", "", leeds("jan")},
		{"own", "authorization { users: [{ user: till, password: mine }] }", "mine"},
	} {
		run(t, func(c *chain) {
			c.apply(everyShop(till(tt.planned), other))
			shop := c.open("leeds", consent+tt.file)
			c.stay(shop, tt.word)
			c.apply(everyShop(other), "--force")
			for range 9 {
				c.wantSale(false, shop, tt.word)
			}
			c.wantAlarms("")
			if list := c.shop("leeds").Conditions; !list.Has(health.LoginRemoved) {
				c.T.Errorf("%s: the hub reports %v", tt.planned, list)
			}
		})
	}
}

func TestForgetAnAddress(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan, feb")))
		shop := c.open("leeds", consent)
		c.stay(shop, leeds("jan"))
		c.wantError(c.forget("leeds", leedsAddr), "is connected")
		c.wantError(c.forget("leeds", "10.9.9.9"), "knows no user at 10.9.9.9")
		c.wantError(c.forget("leeds", leedsAddr+":4222"), "is no IP address")
		c.wantError(c.forget("leeds", "fe80::1%\x1b[2J"), "is no IP address")
		c.wantError(c.forget("york", leedsAddr), "no invited edge")
		c.apply(everyShop(till("feb")), "--force")
		c.wantAlarms("login_failing")
		c.Must("forget", c.forget("leeds", "::ffff:"+leedsAddr))
		c.wantAlarms("")
		c.wantUsage("")
		if history := c.answer(c.hub, upkeep.HistoryCommand, upkeep.HistoryRequest{}); !strings.Contains(history, "- clients at "+leedsAddr) {
			c.T.Errorf("the history is %s", history)
		}
		shop.Stop()
		time.Sleep(settle)
		c.wantError(c.forget("leeds", leedsAddr), "is not linked")
	})
}

func TestRenamedUser(t *testing.T) {
	const dairy, milk = "{ user: dairy, passwords: [jan] }", "{ user: milk, passwords: [jan] }"
	run(t, func(c *chain) {
		c.apply(everyShop(dairy, milk))
		shop := c.open("leeds", consent+mqttPort)
		visit := func(id, user string, admitted bool) {
			c.T.Helper()
			client, ack := c.deviceWithID(shop, id, user, password("jan", "leeds", user))
			if (ack.Reason == packet.Success) != admitted {
				c.T.Fatalf("%s as %s: got %v", id, user, ack.Reason)
			}
			if admitted {
				client.Disconnect()
			}
			time.Sleep(settle)
		}
		visit("fridge", "dairy", true)
		visit("scale", "milk", true) // another device at that address
		c.wantRefusal(everyShop(milk), "--skip-unready", "password jan of dairy is in use")
		visit("fridge", "milk", false)
		c.apply(everyShop(milk))
		visit("fridge", "milk", true)
		c.wantAlarms("")
		c.wantUsage("user milk: 1 client with jan")
	})
}

func TestForgetKeepsTheConnectedUser(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan"), "{ user: old, passwords: [jan] }"))
		shop := c.open("leeds", consent)
		nc, err := c.login(shop, "old", password("jan", "leeds", "old"))
		c.Must("log in", err)
		nc.Close()
		c.stay(shop, leeds("jan"))
		c.Must("forget", c.forget("leeds", leedsAddr))
		c.wantUsage("user till: 1 client with jan")
		c.apply(everyShop(till("jan")))
	})
}

func TestPasswordFileGrows(t *testing.T) {
	run(t, func(c *chain) {
		line := "till:" + secret.FastHash("listed")
		c.saveSecret("m1", line)
		c.saveSecret("m2", line+"\ndeli:"+secret.FastHash("other"))
		c.apply(everyShop(till("m1")))
		shop := c.open("leeds", consent)
		c.wantSale(true, shop, "listed")
		c.apply(everyShop(till("m2")), "--skip-unready")
		c.wantUsage("user till: 1 client with m2")
		c.wantRefusal(everyShop(till("jan")), "--skip-unready", "of till is in use by "+leedsAddr)
		c.wantSale(true, shop, "listed")
	})
}

func TestEndedLoginIsShownAsLockedOut(t *testing.T) {
	for _, tt := range []struct{ planned, word, next string }{
		{"jan", leeds("jan"), till("feb")},
		{"own", "mine", till("feb")},
		{"own", "mine", "{ user: scale, passwords: [feb] }"},
	} {
		run(t, func(c *chain) {
			c.apply(everyShop(till(tt.planned)))
			shop := c.open("leeds", consent+"authorization { users: [{ user: till, password: mine }] }")
			c.wantSale(true, shop, tt.word)
			shop.Stop()
			c.apply(everyShop(tt.next), "--force")
			c.wantUsage("user till: 1 client with " + tt.planned) // the shop still has that password
			shop.Start()
			c.wantAlarms("") // the till has not tried
			c.wantUsage("user till: locked out: " + leedsAddr)
			if r, err := c.hub.Edges(); err != nil || !slices.Contains(r.Secrets, "feb") {
				c.T.Errorf("the hub lists the secrets %v: %v", r.Secrets, err)
			}
		})
	}
}

func TestClusteredSiteForgetsOnAllNodes(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(`{ edges: [york], streams: [UNUSED], clients { users: [` + till("jan") + `] } }`)
		nodes := c.Hubs(consent, "a", "b", "c")
		time.Sleep(settle)
		c.join(nodes[0], "york")
		for _, m := range nodes {
			c.stay(m, password("jan", "york", "till")).Close()
		}
		time.Sleep(settle)
		c.wantUsage("user till: 3 clients with jan")
		for _, addr := range c.shop("york").Logins.Uses[0].Addrs {
			c.Must("forget", c.forget("york", addr))
		}
		c.wantUsage("")
		for _, m := range nodes {
			if left := m.Node().Logins(time.Now()); len(left) > 0 {
				c.T.Errorf("%s still knows %v", m.Name, left)
			}
		}
	})
}
