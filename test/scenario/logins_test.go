package scenario_test

import (
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// A device keeps its session when the plant gets logins. A wrong password then fails both checks.
func TestDeviceThroughChangesOfLogins(t *testing.T) {
	const mqtt = "mqtt { host: 0.0.0.0, port: 1883 }\n"
	runGuardedPlant(t, mqtt, plantExport("PLANT", ""), func(p *guardedPlant) {
		login := func(user, password string, want packet.Reason) (resumed bool) {
			p.T.Helper()
			conn, err := p.edge.Dial(1883)
			p.Must("dial", err)
			defer conn.Close()
			ack := mqtttest.New(p.T, conn, packet.V5).Connect(mqtttest.Connect{
				ClientID: "plc", Username: user, Password: password, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 3600),
			})
			if ack.Reason != want {
				p.T.Fatalf("%s gets %v, want %v", user, ack.Reason, want)
			}
			return ack.SessionPresent
		}
		login("plc", "p", packet.Success)
		reconfigure(p.Site, p.edge, mqtt+"authorization { users: [{ user: plc, password: p }, { user: other, password: p }] }")
		if !login("plc", "p", packet.Success) {
			p.T.Error("the session from before the logins is gone")
		}
		login("other", "p", packet.NotAuthorized)
		time.Sleep(30 * time.Second)
		wantAlarms(p.Site, "login_failing", p.edge, p.hub) // the plant's sensor has no login
		p.Must("acknowledge", p.hub.AckEdges("plant", ""))
		wantAlarms(p.Site, "", p.edge)
		for range 8 {
			login("plc", "outdated", packet.NotAuthorized)
			time.Sleep(10 * time.Second)
		}
		wantAlarms(p.Site, "login_failing", p.edge, p.hub)
		login("plc", "p", packet.Success)
		time.Sleep(time.Minute)
		wantAlarms(p.Site, "", p.edge, p.hub)
	})
}

func TestHubWithoutItsStoreFailsTheCheck(t *testing.T) {
	for _, via := range []string{"quic", "tcp"} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hub, shop := s.Hubs("", "hub")[0], s.Edge("link { carrier: "+via+" }", "leeds")
			token, err := hub.Invite(shop.Name, exportsOf("pos.>=SALES"))
			s.Must("invite", err)
			s.Must("join", shop.Join(token))
			wantAlarms(s, "", hub)
			hub.Stop()
			own := hub.Snapshot()
			hub.ReplaceDisk(nil)
			hub.Start()
			for range 4 {
				wantAlarms(s, "hub_distrusted", hub)
				time.Sleep(50 * time.Minute)
			}
			hub.Stop()
			hub.ReplaceDisk(own)
			hub.Start()
			time.Sleep(time.Hour)
			wantAlarms(s, "", hub)
		})
	}
}
