package caller

import (
	"testing"

	"petiole/internal/nats/broker"
)

func TestDescribeKind(t *testing.T) {
	for _, c := range []struct {
		connType, want string
		id             uint64
	}{
		{broker.ConnStandard, "Client nats", 1},
		{broker.ConnEdge, "Client nats", 0},
		{broker.ConnEdge, "Leafnode ", 1},
		{broker.ConnLeafWS, "Leafnode ", 1},
	} {
		got := Describe(&broker.Login{ConnType: c.connType, ID: c.id}, nil).Client
		if got.Kind+" "+got.Type != c.want {
			t.Errorf("%+v: got the kind %q and the type %q", c, got.Kind, got.Type)
		}
	}
}
