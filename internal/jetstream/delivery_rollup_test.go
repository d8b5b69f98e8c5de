package jetstream

import (
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
)

// A consumer's creator needs no right to its deliver subject, so a delivery must purge nothing there.
func TestDeliveryPurgesNoStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		s := r.fill(jetstream.StreamConfig{Name: "S", AllowRollup: true}, 0, 0)
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "T", AllowRollup: true}))
		must(r.js.Publish(ctx, "T", nil))
		purge := nats.Header{"Nats-Rollup": {"All"}}
		must(r.js.PublishMsg(ctx, &nats.Msg{Subject: "S.x", Header: purge}))
		plain := must(r.nc.SubscribeSync("T"))
		must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "PUSH", DeliverSubject: "T", AckPolicy: jetstream.AckNonePolicy}))
		must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "PULL", AckPolicy: jetstream.AckNonePolicy}))
		must(0, r.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.PULL", "T", nil))
		synctest.Wait()
		if got := r.messages("T"); len(got) != 3 {
			t.Errorf("after two deliveries the stream has %+v", got)
		}
		if m := must(plain.NextMsg(0)); m.Header.Get("Nats-Rollup") != "All" {
			t.Errorf("a subscriber gets %v", m.Header)
		}
		must(r.js.PublishMsg(ctx, &nats.Msg{Subject: "T", Header: purge}))
		if got := r.messages("T"); len(got) != 1 {
			t.Errorf("after a publisher's rollup the stream has %+v", got)
		}
	})
}
