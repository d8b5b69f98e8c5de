package logins

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/crypto/bcrypt"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/logins"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/secret"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simnet"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

func TestPortsAreClosedWithoutAPlan(t *testing.T) {
	run(t, func(c *chain) {
		spare := c.Edge(consent+mqttPort+"websocket { host: 0.0.0.0, port: 8080, no_tls: true }", "spare")
		for scheme, port := range map[string]int{"nats": nats.DefaultPort, "ws": 8080} {
			if _, err := c.dial(spare, scheme, port); err == nil {
				c.T.Errorf("%s admits a client without a login", scheme)
			}
		}
		if _, ack := c.device(spare, "", ""); ack.Reason == packet.Success {
			c.T.Error("MQTT admits a client without a login")
		}
		c.apply(`{ edges: ["*"], ` + sales + ` }`)
		c.join(spare, "leeds")
		c.wantSale(false, spare, "")
		c.wantAlarms("plan_mistake") // no client can log in
	})
}

func TestEachShopHasItsOwnPassword(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(`{ edges: ["york-*"], ` + sales + `, clients { shop: york, users: [` + till("jan") + `] } }` + "\n" + everyShop(till("jan")))
		leeds, hull, york := c.open("leeds", consent), c.open("hull", consent), c.open("york-a", consent)
		c.wantSale(true, leeds, password("jan", "leeds", "till"))
		c.wantSale(true, york, password("jan", "york", "till"))
		c.wantSale(false, hull, password("jan", "leeds", "till"))
		c.wantSale(false, hull, password("feb", "hull", "till"))
		c.wantSale(false, hull, secret.FastHash(password("jan", "hull", "till")))
		c.wantAlarms("")
	})
}

func TestSpareAcknowledgesNothingBeforeItsExports(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		spare, acknowledged := c.Edge(consent+mqttPort, "spare"), 0
		var device sync.WaitGroup
		device.Go(func() {
			for range 5000 {
				client, ack := c.device(spare, "till", password("jan", "leeds", "till"))
				if ack.Reason == packet.Success {
					client.Publish(mqtttest.Message{Topic: "pos/sale", QoS: 1})
					acknowledged++
					return
				}
				time.Sleep(time.Millisecond)
			}
		})
		time.Sleep(time.Second)
		c.join(spare, "leeds")
		device.Wait()
		time.Sleep(settle)
		if st, ok := c.hub.Node().Engine.StreamOf("$G", "SALES"); !ok || acknowledged != 1 || st.DurableState().Msgs != 1 {
			c.T.Errorf("the hub lacks one of %d acknowledged sales", acknowledged)
		}
	})
}

func TestSellingShopMovesToThePlan(t *testing.T) {
	run(t, func(c *chain) {
		const users = "authorization { users: [{ user: till, password: mine }, { user: manager, password: his }] }\n"
		c.apply(`{ edges: ["*"], ` + sales + ` }`)
		shop := c.open("leeds", users)
		old := c.stay(shop, "mine")

		c.apply(everyShop(till("own, jan")))
		c.wantSale(false, shop, password("jan", "leeds", "till"))
		c.wantSale(true, shop, "mine")
		c.wantAlarms("plan_mistake") // the owner has not consented
		reconfigure(c, shop, consent+users)
		moved := c.stay(shop, password("jan", "leeds", "till"))
		c.wantUsage("user till: 1 client with jan, 1 with own")

		c.wantRefusal(everyShop(till("jan")), "--skip-unready", "password own of till is in use by")
		c.Must("sell with the file's password", sell(old))
		old.Close()
		time.Sleep(settle)
		c.apply(everyShop(till("jan")))
		c.Must("sell with the plan's password", sell(moved))
		_, err := c.login(shop, "manager", "his")
		c.Must("log in as the file's other user", err)
		c.wantAlarms("")
		c.wantSale(false, shop, "mine")
	})
}

func TestShopThatAwaitsItsMoveIsWell(t *testing.T) {
	run(t, func(c *chain) {
		const users = "authorization { users: [{ user: till, password: mine }] }\n"
		c.apply(everyShop(till("own, jan")))
		shop := c.open("leeds", users)
		c.wantSale(true, shop, "mine")
		c.wantAlarms("")
		r, err := c.hub.Edges()
		c.Must("edges", err)
		if shown := fmt.Sprint(r.Edges[0].Plan); !strings.Contains(shown, "link { clients: true }") {
			c.T.Errorf("the hub shows %s", shown)
		}
		reconfigure(c, shop, consent+users)
		c.wantSale(true, shop, password("jan", "leeds", "till"))
		c.wantAlarms("")
	})
}

func TestIgnoredUsersFailTheCheck(t *testing.T) {
	const users = "authorization { users: [{ user: till, password: mine }] }\n"
	const withGuest = "authorization { users: [{ user: till, password: mine }, { user: guest, password: his }] }\n"
	for name, tt := range map[string]struct{ file, planned string }{
		"no logins":        {"", till("own, jan")},
		"no_auth_user":     {withGuest + "no_auth_user: guest", till("own, jan")},
		"anonymous MQTT":   {users + "mqtt { host: 0.0.0.0, port: 1883, allow_anonymous: true }", till("own, jan")},
		"removed password": {users, till("jan")},
		"removed user":     {withGuest, till("own, jan")},
		"other user":       {users, "{ user: scale, passwords: [own, jan] }"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(c *chain) {
				c.apply(everyShop(tt.planned))
				c.open("leeds", tt.file)
				c.wantAlarms("plan_mistake")
			})
		})
	}
}

func TestRemovedUserDoesNotReturnFromTheFile(t *testing.T) {
	run(t, func(c *chain) {
		const other = "{ user: scale, passwords: [jan] }"
		c.apply(everyShop(till("own, jan"), other))
		shop := c.open("leeds", consent+"authorization { users: [{ user: till, password: mine }] }")
		c.wantSale(true, shop, "mine")
		c.wantRefusal(everyShop(other), "--skip-unready", "password own of till is in use by")
		c.apply(everyShop(other), "--force")
		c.wantSale(false, shop, "mine")

		c.apply(everyShop(other, "{ user: oven, passwords: [jan] }"))
		shop.Stop()
		shop.Start()
		time.Sleep(settle)
		c.wantSale(false, shop, "mine")

		c.apply(everyShop(till("own"), other), "--force")
		c.wantSale(true, shop, "mine")
		if r := c.apply(everyShop()); !strings.Contains(fmt.Sprint(r), "all users of its own file can log in again") {
			c.T.Errorf("no warning in %+v", r)
		}
		c.wantSale(true, shop, "mine")
	})
}

func TestUserWithoutAnyPasswordIsReported(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("own")))
		c.open("leeds", consent)
		r, err := c.hub.Edges()
		c.Must("edges", err)
		if shown := fmt.Sprint(r.Edges[0].Plan); !strings.Contains(shown, "its only password is `own`") {
			c.T.Errorf("the hub shows %s", shown)
		}
	})
}

func TestDeniedRequestsFailTheCheck(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		nc := c.stay(c.open("leeds", consent), password("jan", "leeds", "till"))
		askPrice := func(times int) {
			for range times {
				c.Must("ask", nc.PublishRequest("price.tea", "_INBOX.1", nil))
				time.Sleep(20 * time.Second)
			}
		}
		askPrice(1)
		c.wantAlarms("")
		askPrice(3)
		c.wantAlarms("request_denied")
		c.apply(everyShop(strings.Replace(till("jan"), `"pos.>"`, `["pos.>", "prize.*"]`, 1)))
		c.wantAlarms("")
		askPrice(3)
		c.wantAlarms("request_denied")
		c.Must("acknowledge", c.hub.AckEdges("leeds", ""))
		askPrice(3)
		c.wantAlarms("")
	})
}

// A library subscribes to its inbox once, so the requests are the only lasting sign.
func TestDeniedInboxFailsTheCheck(t *testing.T) {
	run(t, func(c *chain) {
		right := everyShop(till("jan"))
		mistyped := strings.Replace(right, `"_INBOX.>"`, `"INBOX.>"`, 1)
		c.apply(mistyped)
		shop := c.open("leeds", consent)
		nc := c.stay(shop, password("jan", "leeds", "till"))
		sell := func(want error) {
			for range 3 {
				if _, err := nc.Request("pos.sale", nil, time.Second); !errors.Is(err, want) {
					c.T.Errorf("the sale gets %v, want %v", err, want)
				}
				time.Sleep(20 * time.Second)
			}
		}
		sell(nats.ErrTimeout)
		c.wantAlarms("request_denied")

		c.apply(right, "--yes")
		sell(nats.ErrTimeout)
		c.wantAlarms("request_denied") // until the till subscribes again
		nc.Close()
		nc = c.stay(shop, password("jan", "leeds", "till"))
		time.Sleep(10 * time.Minute)
		sell(nil)
		c.wantAlarms("")

		c.apply(mistyped, "--yes") // this ends the subscription
		sell(nats.ErrTimeout)
		c.wantAlarms("request_denied")
	})
}

func reconfigure(c *chain, m *scenario.Machine, settings string) {
	m.Configure(settings, "")
	c.Must("reload "+m.Name, m.Reload())
	time.Sleep(settle)
}

func TestFirstUsersMustNotDisplaceTheFiles(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(`{ edges: ["*"], ` + sales + ` }`)
		shop := c.open("leeds", consent+"authorization { users: [{ user: till, password: mine }] }")
		c.wantSale(true, shop, "mine")
		c.wantRefusal(everyShop(till("jan")), "--skip-unready", "`own` in `passwords` keeps")
	})
}

func TestRotationWithAShopOffline(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		runWith(t, nodes, func(c *chain) {
			c.apply(everyShop(till("jan")))
			leeds, hull := c.open("leeds", consent), c.open("hull", consent)
			c.wantSale(true, hull, password("jan", "hull", "till"))
			old := c.stay(leeds, password("jan", "leeds", "till"))
			hull.Stop()

			c.apply(everyShop(till("jan, feb")))
			c.wantRefusal(everyShop(till("feb")), "--skip-unready", "password jan of till is in use by")
			c.Must("sell with the old password", sell(old))
			old.Close()
			changed := c.stay(leeds, password("feb", "leeds", "till"))
			if r := c.apply(everyShop(till("feb")), "--skip-unready"); len(r.Skipped) != 1 || fmt.Sprint(r.Skipped[0].Edges) != "[hull]" {
				c.T.Fatalf("skipped: %v", r.Skipped)
			}
			c.Must("sell with the new password", sell(changed))

			hull.Start()
			c.wantSale(true, hull, password("jan", "hull", "till"))
			c.wantAlarms("") // it only needs time
			if shown := c.answer(c.hub, overview.EdgesCommand, nil); !strings.Contains(shown, "plan_deferred") {
				c.T.Errorf("the hub does not show the skipped shop: %s", shown)
			}
			c.wantSale(true, hull, password("feb", "hull", "till"))
			c.wantAlarms("plan_skipped")
			c.apply(everyShop(till("feb")))
			c.wantAlarms("")
			c.wantSale(false, hull, password("jan", "hull", "till"))
			c.wantSale(false, leeds, password("jan", "leeds", "till"))
		})
	}
}

func TestOfflineShopIsUnreadyForEachRemoval(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		c.open("leeds", consent).Stop()
		time.Sleep(time.Minute)
		c.apply(everyShop(till("jan, mar")))
		c.apply(everyShop(till("jan"))) // the shop never had that one
		for _, group := range []string{
			everyShop(till("feb")),
			everyShop(),
			everyShop(strings.Replace(till("jan"), "passwords", "allowed_connection_types: MQTT, passwords", 1)),
			strings.Replace(everyShop(till("jan")), "users", "shop: york, users", 1),
		} {
			c.wantRefusal(group, "--skip-unready", "password jan of till may be in use, because the edge is not linked")
		}
		c.apply(strings.Replace(everyShop(till("jan")), "users", "shop: leeds, users", 1)) // the passwords stay
	})
}

func TestForceThrowsAThiefOut(t *testing.T) {
	run(t, func(c *chain) {
		scale := func(passwords string) string {
			return `{ user: scale, passwords: [` + passwords + `], permissions { publish: "topic cmd/#", subscribe: "topic cmd/{user}/#" } }`
		}
		c.apply(everyShop(till("jan, feb"), scale("jan, feb")))
		shop := c.open("leeds", consent+mqttPort)
		thief, honest := c.stay(shop, password("jan", "leeds", "till")), c.stay(shop, password("feb", "leeds", "till"))
		device, _ := c.device(shop, "scale", password("jan", "leeds", "scale"))
		device.Subscribe("cmd/scale/#", 1)
		device.Disconnect()

		c.apply(everyShop(till("feb"), scale("feb")), "--force")
		if !thief.IsClosed() {
			c.T.Error("the thief is still connected")
		}
		c.Must("sell", sell(honest))
		office, err := c.login(shop, "scale", password("feb", "leeds", "scale"))
		c.Must("log in", err)
		c.Must("send a command", cmp.Or(office.Publish("cmd.scale.tare", nil), office.Flush()))
		device, ack := c.device(shop, "scale", password("feb", "leeds", "scale"))
		if !ack.SessionPresent {
			c.T.Error("the device has lost its session")
		}
		device.Disconnect()
		c.wantAlarms("login_failing")
		c.wantUsage("user scale: 2 clients with feb\nuser till: 1 client with feb\nuser till: locked out: 198.18.0.2")
		c.Must("acknowledge", c.hub.AckEdges("leeds", ""))
		c.wantAlarms("")
	})
}

func TestNarrowerPermissionsNeedYesAndAnUndoMendsThem(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		nc := c.stay(shop, password("jan", "leeds", "till"))
		mistyped := everyShop(strings.Replace(till("jan"), "pos.>", "pso.>", 1))
		c.wantRefusal(mistyped, "--yes", "the permissions of user till become narrower")
		c.apply(mistyped, "--yes")
		if sell(nc) == nil {
			c.T.Error("the till sells without the permission")
		}
		c.wantAlarms("export_refused")
		c.answer(c.hub, planning.FleetUndoCommand, planning.FleetRequest{Yes: true})
		time.Sleep(settle)
		c.Must("sell", sell(nc))
	})
}

func TestLoginsThroughAComputersLife(t *testing.T) {
	run(t, func(c *chain) {
		jan, feb := password("jan", "leeds", "till"), password("feb", "leeds", "till")
		c.apply(everyShop(till("jan")))
		old := c.open("leeds", consent)
		c.Cut(old, c.hub)
		old.PowerCut()
		old.Start()
		c.wantSale(true, old, jan)
		c.Net.Heal()

		token, err := c.hub.Replace("leeds")
		c.Must("replace", err)
		spare := c.Edge(consent, "spare")
		c.Must("join", spare.Join(token))
		c.wantSale(true, spare, jan)
		c.answer(c.hub, upkeep.CollectCommand, registry.CollectRequest{Edge: "leeds"})
		time.Sleep(time.Minute)
		c.apply(everyShop(till("jan, feb")))
		if plan := c.answer(old, uplink.PlanCommand, nil); !strings.Contains(plan, "feb") {
			c.T.Fatalf("the old computer does not follow the plan: %s", plan)
		}
		c.wantSale(true, spare, feb)
		c.wantSale(false, old, feb)
		old.Stop()
		old.Start()
		c.wantSale(true, old, jan)
	})
}

func TestFullDiskAppliesLoginsFromMemory(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		thief := c.stay(shop, password("jan", "leeds", "till"))
		shop.Disk.Fill()
		c.apply(everyShop(till("feb")), "--force")
		c.Must("reload", shop.Reload())
		_, err := c.login(shop, "till", password("feb", "leeds", "till"))
		c.Must("log in with the new password", err)
		if _, err := c.login(shop, "till", password("jan", "leeds", "till")); err == nil || !thief.IsClosed() {
			c.T.Error("the old password still works")
		}
		shop.Disk.MakeRoom()
		time.Sleep(time.Minute)
		c.hub.Stop()
		shop.PowerCut()
		shop.Start()
		c.wantSale(true, shop, password("feb", "leeds", "till"))
	})
}

func TestRestoredHubKeepsNobodyOut(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		backup, err := c.hub.Backup()
		c.Must("back up", err)
		c.apply(everyShop(till("feb")))
		c.hub.Stop()
		c.hub.Restore(backup)
		c.hub.Start()
		c.wantAlarms("plan_unapplied")
		c.wantSale(true, shop, password("feb", "leeds", "till"))
		c.apply(everyShop(till("feb")))
		c.wantAlarms("")
		c.apply(everyShop(till("feb, mar")))
		c.wantSale(true, shop, password("mar", "leeds", "till"))
	})
}

func TestSecretsNeverChange(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		wantMistake := func(passwords, text string) {
			c.T.Helper()
			_, err := c.try(everyShop(till(passwords)))
			if e, ok := errors.AsType[*admin.CommandError](err); !ok || e.Exit != node.ExitConfig || !strings.Contains(e.Text, text) {
				c.T.Errorf("%s: got %v, want %q", passwords, err, text)
			}
		}
		wantMistake("jan, apr", "the hub has no secret apr")
		c.saveSecret("jan", keyOf("other"))
		wantMistake("jan", "differs from what the hub has")
		c.Must("remove the file", os.Remove(filepath.Join(c.dir, "secrets", "jan")))
		c.hub.PowerCut()
		c.hub.Start()
		c.apply(everyShop(till("jan, feb")))
		c.wantSale(true, c.open("leeds", consent), password("jan", "leeds", "till"))
	})
}

func TestHashesAreUsedAsTheyAre(t *testing.T) {
	run(t, func(c *chain) {
		hash, err := bcrypt.GenerateFromPassword([]byte("fixed"), bcrypt.MinCost)
		c.Must("hash", err)
		c.saveSecret("bcrypt", string(hash))
		c.saveSecret("passwd", "scale:"+secret.FastHash("other")+"\r\ntill:"+secret.FastHash("listed"))
		if r := c.apply(everyShop(till("bcrypt, passwd"))); !strings.Contains(fmt.Sprint(r.Advice), "bcrypt, passwd: all edges of a group get the same") {
			c.T.Errorf("advice: %q", r.Advice)
		}
		shop := c.open("leeds", consent)
		for password, want := range map[string]bool{"fixed": true, "listed": true, "other": false, string(hash): false} {
			c.wantSale(want, shop, password)
		}
		if _, err := c.try(everyShop(till("bcrypt, passwd"), "{ user: oven, passwords: passwd }")); !strings.Contains(fmt.Sprint(err), `no line for user "oven"`) {
			c.T.Errorf("a user that the password file lacks: %v", err)
		}
	})
}

func TestNoOutputHasASecret(t *testing.T) {
	run(t, func(c *chain) {
		var mu sync.Mutex
		var shown strings.Builder
		show := func(text string) {
			mu.Lock()
			defer mu.Unlock()
			shown.WriteString(text)
		}
		c.hub.Stop() // a running program reads Logged
		c.hub.Logged = show
		c.hub.Start()
		show(fmt.Sprint(c.apply(everyShop(till("jan")))))
		shop := c.AddEdge("leeds")
		shop.Logged = show
		shop.Configure(consent, "")
		shop.Start()
		c.join(shop, "leeds")
		jan := password("jan", "leeds", "till")
		c.wantSale(true, shop, jan)
		show(fmt.Sprint(c.apply(everyShop(till("feb")), "--force")))
		c.wantSale(false, shop, jan)
		show(c.answer(c.hub, planning.FleetUndoCommand, planning.FleetRequest{}))
		show(c.answer(c.hub, planning.FleetShowCommand, nil) + c.answer(c.hub, planning.PlanCommand, "leeds"))
		show(c.answer(c.hub, upkeep.HistoryCommand, upkeep.HistoryRequest{}) + c.answer(c.hub, overview.EdgesCommand, nil))
		show(c.answer(shop, uplink.PlanCommand, nil))
		mu.Lock()
		defer mu.Unlock()
		for _, text := range []string{keyOf("jan"), jan, "$6$"} {
			if strings.Contains(shown.String(), text) {
				c.T.Errorf("some output has %s", text)
			}
		}
	})
}

func TestLargestPlantOnASlowLine(t *testing.T) {
	run(t, func(c *chain) {
		plant := func(passwords string) string {
			var users []string
			for i := range logins.MaxUsers {
				users = append(users, fmt.Sprintf("{ user: press-%d, passwords: [%s] }", i, passwords))
			}
			const defaults = `default_permissions { publish: "topic pos/{user}/#", subscribe: "topic orders/{user}/#" }, users`
			return strings.Replace(everyShop(users...), "users", defaults, 1)
		}
		c.apply(plant("jan"))
		gateway := c.Edge(consent+mqttPort, "plant")
		c.Net.SetLine(c.hub.Name, gateway.Name, simnet.Line{Rate: 64_000 / 8, Queue: 2 * time.Second})
		c.join(gateway, "plant")
		c.apply(plant("jan, feb"))
		c.wantAlarms("")
		for _, user := range []string{"press-0", "press-499"} {
			press, ack := c.device(gateway, user, password("feb", "plant", user))
			if ack.Reason != packet.Success {
				c.T.Fatalf("%s gets %v", user, ack.Reason)
			}
			own, other := press.Publish(mqtttest.Message{Topic: "pos/" + user + "/cycle", QoS: 1}), press.Publish(mqtttest.Message{Topic: "pos/press-7/cycle", QoS: 1})
			if own >= packet.NotAuthorized || other != packet.NotAuthorized {
				c.T.Errorf("%s gets %v for its own topic, and %v for another's", user, own, other)
			}
		}
	})
}

func TestPlannedUsersOverTLS(t *testing.T) {
	run(t, func(c *chain) {
		block, trust := c.certificate("leeds")
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", fmt.Sprintf("%s%s\nmqtt { host: 0.0.0.0, port: 8883, %[2]s }\nwebsocket { host: 0.0.0.0, port: 443, %[2]s }", consent, block))
		c.apply(everyShop(till("jan, feb")))
		feb := password("feb", "leeds", "till")
		for scheme, port := range map[string]int{"tls": nats.DefaultPort, "wss": 443} {
			nc, err := c.dial(shop, scheme, port, nats.Secure(trust), nats.UserInfo("till", feb))
			c.Must("log in over "+scheme, err)
			c.Must("sell over "+scheme, sell(nc))
		}
		socket, err := shop.Dial(8883)
		c.Must("dial", err)
		mqtttest.Dial(c.T, tls.Client(socket, trust), packet.V5, mqtttest.Connect{ClientID: "scale", Username: "till", Password: feb}).Disconnect()
	})
}

func TestClusteredSite(t *testing.T) {
	run(t, func(c *chain) {
		group := func(passwords string) string {
			return `{ edges: [york], streams: [UNUSED], clients { users: [` + till(passwords) + `] } }`
		}
		jan, feb := password("jan", "york", "till"), password("feb", "york", "till")
		c.apply(group("jan, feb"))
		nodes := c.Hubs(consent, "a", "b", "c")
		time.Sleep(settle)
		c.join(nodes[0], "york")
		for _, m := range nodes { // one of them holds the link, and must know the others' clients
			nc := c.stay(m, jan)
			c.wantRefusal(group("feb"), "--skip-unready", "password jan of till is in use")
			nc.Close()
			c.stay(m, feb)
		}
		c.wantUsage("user till: 3 clients with feb")
		c.apply(group("feb"))
		c.hub.Stop()
		nodes[2].PowerCut()
		nodes[2].Start()
		for _, m := range nodes {
			c.stay(m, feb)
			if _, err := c.login(m, "till", jan); err == nil {
				c.T.Errorf("%s admits the old password", m.Name)
			}
		}
	})
}
