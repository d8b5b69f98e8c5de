package jetstream

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/nats/broker"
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

// With ack_policy all, the acknowledgement of a removed message still covers the earlier ones.
func TestMarkedAckOfARemovedMessage(t *testing.T) {
	for removed := 2; removed <= 3; removed++ {
		runInBubble(t, fmt.Sprint(removed), func(t *testing.T) {
			ctx, r := t.Context(), newBackupRig(t, t.TempDir())
			s := r.fill(jetstream.StreamConfig{Name: "S"}, 0, 0)
			c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckAllPolicy}))
			var times []int64
			for range 3 {
				time.Sleep(time.Second)
				must(r.js.Publish(ctx, "S.x", nil))
				times = append(times, must(must(c.Next()).Metadata()).Timestamp.UnixNano())
			}
			must(0, s.DeleteMsg(ctx, uint64(removed)))
			ack := func(consumerSeq int, at int64) error {
				_, err := r.nc.Request(fmt.Sprintf("$JS.ACK.S.C.01.%d.%d.%d.0", removed, consumerSeq, at), nil, time.Minute)
				return err
			}
			for _, err := range []error{ack(removed, times[0]-1), ack(removed, times[2]+1), ack(4, times[removed-1])} {
				if !errors.Is(err, nats.ErrNoResponders) {
					t.Errorf("another server's acknowledgement: %v", err)
				}
			}
			must(0, ack(removed, times[removed-1]))
			if n := must(c.Info(ctx)).NumAckPending; n != 3-removed {
				t.Errorf("%d messages are pending, want %d", n, 3-removed)
			}
		})
	}
}
