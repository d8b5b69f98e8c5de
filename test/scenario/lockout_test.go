package scenario_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

const tillUser, scaleUser = "{ user: till, password: p },", "{ user: scale, password: p },"

var ignoreErrors = nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})

func shopUsers(users string) string {
	return fmt.Sprintf("mqtt { host: 0.0.0.0, port: 1883 }\nauthorization { users: [%s { user: admin, password: p }] }", users)
}

func runShopWithUsers(t *testing.T, script func(s *scenario.Site, hub, shop *scenario.Machine)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub, shop := s.Hubs("", "hub")[0], s.Edge(shopUsers(tillUser+scaleUser), "leeds")
		token, err := hub.Invite(shop.Name, exportsOf("pos.>=SALES"))
		s.Must("invite", err)
		s.Must("join", shop.Join(token))
		script(s, hub, shop)
	})
}

func TestLockedOutTillFailsBothChecks(t *testing.T) {
	for _, byRestart := range []bool{false, true} {
		runShopWithUsers(t, func(s *scenario.Site, hub, shop *scenario.Machine) {
			till := s.Connect(shop, nats.UserInfo("till", "p"), ignoreErrors)
			time.Sleep(2 * time.Minute)
			shop.Configure(shopUsers("{ user: till, password: other },"), "")
			if byRestart {
				cutPower(shop)
			} else {
				s.Must("reload", shop.Reload())
			}
			time.Sleep(30 * time.Second)
			wantAlarms(s, "login_failing", shop, hub)
			if !till.IsClosed() {
				s.T.Error("the till has not given up")
			}
			shop.Stop()
			shop.Configure(shopUsers(tillUser), "")
			shop.Start()
			time.Sleep(time.Hour)
			wantAlarms(s, "login_failing", shop, hub)
			s.Connect(shop, nats.UserInfo("till", "p"))
			wantAlarms(s, "", shop, hub)
		})
	}
}

func TestRemovedUsersNeedOneAck(t *testing.T) {
	runShopWithUsers(t, func(s *scenario.Site, hub, shop *scenario.Machine) {
		for _, user := range []string{"till", "scale"} {
			s.Connect(shop, nats.UserInfo(user, "p"), nats.IgnoreAuthErrorAbort(), ignoreErrors)
		}
		leave := func(users, want string) {
			s.T.Helper()
			reconfigure(s, shop, shopUsers(users))
			time.Sleep(2 * time.Minute)
			wantAlarms(s, want, shop, hub)
		}
		leave(tillUser, "login_failing")
		leave("", "login_failing")
		s.Must("acknowledge", hub.AckEdges("leeds", health.LoginFailing))
		wantAlarms(s, "", shop, hub)
		leave(tillUser, "") // the scale keeps trying
		cutPower(shop)
		wantAlarms(s, "", shop, hub)
		leave("", "login_failing")
		leave(tillUser, "")
	})
}

func TestDeniedSalesFailBothChecks(t *testing.T) {
	runShopWithUsers(t, func(s *scenario.Site, hub, shop *scenario.Machine) {
		till := s.Connect(shop, nats.UserInfo("till", "p"), ignoreErrors)
		reconfigure(s, shop, shopUsers(`{ user: till, password: p, permissions { publish: "pso.>" } },`))
		s.Must("publish", till.Publish("not.exported", nil))
		wantAlarms(s, "", shop, hub)
		for range 3 {
			s.Must("publish", till.Publish("pos.sale", nil))
		}
		wantRefused := func(want uint64) {
			s.T.Helper()
			time.Sleep(2 * time.Minute)
			wantAlarms(s, "export_refused", shop, hub)
			report, err := hub.Edges()
			s.Must("edges", err)
			if n := report.Edges[0].Exports[0].Counts().Refused.Msgs; n != want {
				s.T.Errorf("%d sales count as refused, want %d", n, want)
			}
		}
		wantRefused(3)
		s.Must("acknowledge", hub.AckEdges("leeds", ""))

		conn, err := shop.Dial(1883)
		s.Must("dial", err)
		defer conn.Close()
		device := mqtttest.New(s.T, conn, packet.V5)
		device.Connect(mqtttest.Connect{ClientID: "till", Username: "till", Password: "p"})
		for qos := range byte(3) {
			device.Publish(mqtttest.Message{Topic: "pos/sale", QoS: qos})
		}
		wantRefused(6)
	})
}
