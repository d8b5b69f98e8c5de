package jetstream

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/broker"
)

// An acknowledgement from beyond a leaf node has a leading zero, and may be for another server.
func TestMarkedAckMustMatchItsMessage(t *testing.T) {
	nc, _ := startNodeOn(t, t.TempDir(), broker.Options{NoListen: true}).connect()
	ask := func(subj, body string) *nats.Msg {
		t.Helper()
		m, err := nc.Request(subj, []byte(body), time.Minute)
		if err != nil {
			t.Fatalf("%s: %v", subj, err)
		}
		return m
	}
	ask("$JS.API.STREAM.CREATE.S", `{"name":"S"}`)
	ask("$JS.API.CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"durable_name":"C","ack_policy":"all"}}`)
	ask("S", "job")
	marked := strings.Replace(ask("$JS.API.CONSUMER.MSG.NEXT.S.C", "").Reply, "S.C.", "S.C.0", 1)
	if _, err := nc.Request("$JS.ACK.S.C.01.1.1.7.0", nil, time.Minute); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("an acknowledgement with another time: %v", err)
	}
	ask(marked, "")
	ask("$JS.API.STREAM.PURGE.S", "")
	ask(marked, "") // a client repeats it if the confirmation is lost
}
