package sink

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

func TestUnknownEdge(t *testing.T) {
	for _, c := range []struct {
		subjects []string
		header   string
		want     bool
	}{
		{nil, "Nats-Msg-Id: 1", true},
		{nil, "Petiole-Edge: leeds", false},
		{[]string{"pos"}, "Nats-Msg-Id: 1", false},
		{[]string{"pos"}, "Nats-Stream: SALES", true},
	} {
		var p pending
		p.add(&storage.Message{Seq: 1, Subject: "pos", Header: []byte("NATS/1.0\r\n" + c.header + "\r\n\r\n")}, &api.StreamConfig{Subjects: c.subjects})
		if got := p.rows[0].UnknownEdge; got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
