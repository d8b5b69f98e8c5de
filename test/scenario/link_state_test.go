package scenario_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

const (
	allLinkStates = "$SYS/broker/connection/+/state"
	leedsState    = "$SYS/broker/connection/Leeds_North/state"
)

// wantStates compares what each client gets on leedsState until a minute passes in silence. "r" marks RETAIN.
func wantStates(s *scenario.Site, want string, clients ...*mqtttest.Client) {
	s.T.Helper()
	for i, c := range clients {
		var got []string
		for p, ok := c.Poll(time.Minute); ok; p, ok = c.Poll(time.Minute) {
			m := p.Message
			got = append(got, strings.TrimPrefix(m.Topic, leedsState)+m.Payload+map[bool]string{true: "r"}[m.Retain])
		}
		if strings.Join(got, " ") != want {
			s.T.Fatalf("client %d gets %q, want %q", i, got, want)
		}
	}
}

func watchStates(s *scenario.Site, m *scenario.Machine, connect mqtttest.Connect) *mqtttest.Client {
	c := mqttClientOf(s, m, connect)
	c.Subscribe(allLinkStates, 1)
	return c
}

func joinLeeds(s *scenario.Site, at *scenario.Machine, account string) *scenario.Machine {
	edge, rights := s.Edge("", "leeds"), plantExport("TEMPS", "")
	rights.Account = account
	token, err := at.Invite("Leeds North", rights)
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	time.Sleep(time.Second)
	return edge
}

func TestLinkStateReachesOnlyItsAccount(t *testing.T) {
	const settings = servesMQTT + `
		accounts {
			A { jetstream: enabled, users: [{user: a, password: p}, {user: guest, password: p, permissions: {subscribe: {deny: "$SYS.broker.connection.Leeds_North.>"}}}] }
			B { jetstream: enabled, users: [{user: b, password: p}] }
		}`
	scenario.Run(t, 1, func(s *scenario.Site) {
		center := s.Hubs(settings, "hub")[0]
		as := func(user string) mqtttest.Connect {
			return mqtttest.Connect{ClientID: user, Resume: true, Username: user, Password: "p"}
		}
		edge := joinLeeds(s, center, "A")
		own, guest, other := watchStates(s, center, as("a")), watchStates(s, center, as("guest")), watchStates(s, center, as("b"))
		guest.Publish(mqtttest.Message{Topic: leedsState, Payload: "0", QoS: 1, Retain: true})
		wantStates(s, "1r", own)
		edge.Stop()
		wantStates(s, "0", own)
		wantStates(s, "", guest, other)
		cutPower(center)
		own = mqttClientOf(s, center, as("a"))
		wantStates(s, "0r", own)
		edge.Start()
		wantStates(s, "1", own)
		s.Must("revoke", center.Do(upkeep.RevokeCommand, "Leeds North", &upkeep.Revocation{}))
		if m := own.Receive(); m.Payload != "0" {
			t.Errorf("after the revocation: %+v", m)
		}
	})
}

func TestLinkStateOutlastsTheEdgesNode(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs := s.Hubs(servesMQTT, "a", "b", "c")
		wantAlarms(s, "", hubs...)
		edge := joinLeeds(s, hubs[0], "")
		var clients []*mqtttest.Client
		for i, m := range hubs {
			clients = append(clients, watchStates(s, m, mqtttest.Connect{ClientID: fmt.Sprint(i)}))
		}
		wantStates(s, "1r", clients...)
		st, err := edge.Status()
		s.Must("status", err)
		i := slices.IndexFunc(hubs, func(m *scenario.Machine) bool { return m.Name == st.Hub.HubName })
		s.Cut(edge, hubs...)
		hubs[i].PowerCut()
		clients = slices.Delete(clients, i, i+1)
		wantStates(s, "0", clients...)
		s.Net.Heal()
		wantStates(s, "1", clients...)
		hubs[i].Start()
		time.Sleep(20 * time.Second)
		wantStates(s, "1r", watchStates(s, hubs[i], mqtttest.Connect{}))
	})
}

func TestEdgeShowsItsOwnLink(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		center, edge := s.Hubs("", "hub")[0], s.Edge(servesMQTT, "leeds")
		wantReply := func(want string) {
			t.Helper()
			till := s.Connect(edge)
			defer till.Close()
			reply, err := till.Request("$SYS.REQ.HUB.STATE", nil, time.Second)
			s.Must("ask", err)
			var state struct {
				Connected bool
				Name      string
			}
			s.Must("decode", json.Unmarshal(reply.Data, &state))
			if got := fmt.Sprint(state); got != want {
				t.Fatalf("the till gets %s, want %s", reply.Data, want)
			}
		}
		screen := watchStates(s, edge, mqtttest.Connect{ClientID: "screen"})
		wantStates(s, "", screen)
		wantReply("{false }")

		token, err := center.Invite("Leeds North", plantExport("TEMPS", ""))
		s.Must("invite", err)
		s.Must("join", edge.Join(token))
		time.Sleep(time.Minute)
		screen = watchStates(s, edge, mqtttest.Connect{ClientID: "screen"})
		wantStates(s, "1r", screen)
		wantReply("{true Leeds_North}")

		s.Cut(edge, center)
		wantStates(s, "0", screen)
		wantReply("{false Leeds_North}")
		screen.Publish(mqtttest.Message{Topic: leedsState, Payload: "1", QoS: 1, Retain: true})
		wantStates(s, "", screen)

		cutPower(edge)
		screen = watchStates(s, edge, mqtttest.Connect{ClientID: "screen"})
		wantStates(s, "0r", screen)
		s.Net.Heal()
		wantStates(s, "1", screen)
		center.Stop()
		wantStates(s, "0", screen)
	})
}
