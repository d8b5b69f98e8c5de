package scenario_test

import (
	"errors"
	"net"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/test/scenario"
)

type dialedSocket struct{ net.Conn }

func (d dialedSocket) Dial(_, _ string) (net.Conn, error) { return d.Conn, nil }

func TestWebSocketIsNoWayPastMQTTsLogin(t *testing.T) {
	const ports = "mqtt { port: 1883, authorization { user: screen, password: p } }, websocket { listen: \"0.0.0.0:8080\", no_tls: true }"
	scenario.Run(t, 1, func(s *scenario.Site) {
		edge := s.Edge(ports, "shop")
		socket, err := edge.Dial(8080)
		s.Must("dial", err)
		if _, err := nats.Connect("ws://shop:8080", nats.SetCustomDialer(dialedSocket{socket}), nats.SkipHostLookup()); !errors.Is(err, nats.ErrAuthorization) {
			s.T.Errorf("a client without a login gets %v", err)
		}
	})
}
