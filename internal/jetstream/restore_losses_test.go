package jetstream

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
)

// A mirror keeps its origin's timestamps, but its messages age from their arrival.
func TestRestore_MessagesKeepTheirAges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
		time.Sleep(5 * time.Minute)
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "M", MaxAge: time.Minute, Mirror: &jetstream.StreamSource{Name: "S"}}))
		time.Sleep(20 * time.Second)
		b := must(transfertest.Take(r.nc, "M", nil))
		must(0, r.js.DeleteStream(ctx, "M"))
		time.Sleep(20 * time.Second)
		must(b.Restore(r.nc))
		for _, want := range []uint64{3, 0} {
			time.Sleep(15 * time.Second)
			if n := must2(r.e.Stream("M")).State().Msgs; n != want {
				t.Fatalf("the restored mirror has %d messages, want %d", n, want)
			}
		}
	})
}

func TestRestore_CopyOfAWorkQueueReportsItsLoss(t *testing.T) {
	for _, lost := range []uint64{0, 2} {
		bubble.Test(t, func(t *testing.T) {
			ctx, r := t.Context(), newBackupRig(t, t.TempDir())
			r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.WorkQueuePolicy}, 3, 1)
			must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "C", Sources: []*jetstream.StreamSource{{Name: "S"}}}))
			time.Sleep(5 * time.Second)
			b := must(transfertest.Take(r.nc, "C", nil))
			for range lost {
				must(r.js.Publish(ctx, "S.lost", nil))
			}
			time.Sleep(5 * time.Second)
			must(0, r.js.DeleteStream(ctx, "C"))
			time.Sleep(5 * time.Second)
			must(b.Restore(r.nc))
			time.Sleep(5 * time.Second)
			if n := must2(r.e.Stream("C")).Copies()[0].Lost; n != lost {
				t.Errorf("%d messages count as lost, want %d", n, lost)
			}
		})
	}
}

// absentOrigins keeps each mirror and source waiting.
type absentOrigins struct{ origin.Provider }

func (absentOrigins) Open(ctx context.Context, _ *origin.Request) (origin.Feed, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// What a restored stream stores while an origin is away, even across a restart, must not hide that source's loss.
func TestRestore_EachSourceReportsItsLoss(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, dir := t.Context(), t.TempDir()
		r := newBackupRig(t, dir)
		r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.WorkQueuePolicy}, 0, 1)
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "C", Subjects: []string{"own"}, Sources: []*jetstream.StreamSource{{Name: "S"}}}))
		time.Sleep(5 * time.Second)
		b := must(transfertest.Take(r.nc, "C", nil)) // it is empty
		for range 2 {
			must(r.js.Publish(ctx, "S.lost", nil))
		}
		time.Sleep(5 * time.Second)
		must(0, r.js.DeleteStream(ctx, "C"))
		time.Sleep(5 * time.Second)
		r.e.feeds.SetLink(absentOrigins{})
		must(b.Restore(r.nc))
		must(r.js.Publish(ctx, "own", nil))
		r.nc.Close()
		r.stop()
		r = newBackupRig(t, dir)
		time.Sleep(5 * time.Second)
		if n := must2(r.e.Stream("C")).Copies()[0].Lost; n != 2 {
			t.Errorf("%d messages count as lost, want 2", n)
		}
	})
}

// After the restore of a store, a worker and a source of nats-server still know the former message 2.
func TestRestore_OfTheStoreReusesSequences(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, dir, backup := t.Context(), t.TempDir(), filepath.Join(t.TempDir(), "backup")
		r := newBackupRig(t, dir)
		must(r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.InterestPolicy}, 1, 1).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", DeliverPolicy: jetstream.DeliverNewPolicy}))
		must(r.nc.Request("$JS.API.CONSUMER.CREATE.S", []byte(`{"stream_name":"S","config":{"name":"JS_SRC_x","deliver_subject":"to",`+
			`"ack_policy":"none","flow_control":true,"idle_heartbeat":1000000000,"direct":true,"sourcing":true}}`), time.Second))
		must(0, MarkRestored(r.e.meta, time.Now()))
		identity := must2(r.e.Stream("S")).Identity()
		r.nc.Close()
		r.stop()
		must(0, os.CopyFS(backup, os.DirFS(dir)))
		deliver := func(dir string) (jetstream.Consumer, string) {
			r = newBackupRig(t, dir)
			time.Sleep(time.Second)
			must(r.js.Publish(ctx, "S.x", nil))
			c := must(r.js.Consumer(ctx, "S", "C"))
			return c, must(c.Next()).Reply()
		}
		_, old := deliver(dir)
		c, current := deliver(backup)
		for i, ack := range []string{old, current} {
			must(0, r.nc.Publish(ack, nil))
			if n := must(c.Info(ctx)).NumAckPending; n != 1-i {
				t.Errorf("%d messages are pending after %d acknowledgements", n, i+1)
			}
		}

		if cfg, _ := must2(r.e.Stream("S")).consumerConfig("JS_SRC_x"); cfg == nil || cfg.DeliverSubject == "to" {
			t.Errorf("the source gets messages without asking again: %+v", cfg)
		}
		lineage, own := must2(r.e.Stream("S")).lineageForCopies()
		nats := wire.AppendHeader(nil, api.HeaderStreamIdentity, identity)
		for through, refused := range map[uint64]bool{1: false, 2: true} {
			if got, err := requests.Identify(nats, lineage, own, through); got == identity || (err != nil) != refused {
				t.Errorf("a source of nats-server at %d gets %q and %v", through, got, err)
			}
		}
		if got, err := requests.Identify(wire.WithHeader(nil, nats, api.HeaderNewestCopied, "0 0"), lineage, own, math.MaxUint64); got != identity || err != nil {
			t.Errorf("a source of Petiole gets %q and %v", got, err)
		}
	})
}

// A mirror of nats-server would acknowledge the new jobs of a restored work queue, and skip them.
func TestRestore_RefusesAForeignCopyThatIsAhead(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.WorkQueuePolicy}, 2, 1)
		refused := func(start int) bool {
			body := fmt.Sprintf(`{"stream_name":"S","config":{"name":"JS_MIRROR_x","deliver_subject":"to","deliver_policy":"by_start_sequence",`+
				`"opt_start_seq":%d,"flow_control":true,"idle_heartbeat":1000000000,"direct":true,"sourcing":true}}`, start)
			return bytes.Contains(must(r.nc.Request("$JS.API.CONSUMER.CREATE.S", []byte(body), time.Second)).Data, []byte(`"error"`))
		}
		expect := func(text string) {
			t.Helper()
			if got := strings.Join(must2(r.e.Stream("S")).ReaderProblems(), "\n"); !strings.Contains(got, text) || text == "" && got != "" {
				t.Errorf("the problems are %q, want %q", got, text)
			}
		}
		refused(1)
		b := must(transfertest.Take(r.nc, "S", nil))
		must(0, r.js.DeleteStream(ctx, "S"))
		must(b.Restore(r.nc))
		for attempt := range 2 {
			if !refused(4) {
				t.Errorf("a mirror that is ahead gets messages at attempt %d", attempt+1)
			}
		}
		expect("ahead")
		if refused(3) || refused(4) {
			t.Error("a mirror that is not ahead is refused")
		}
		time.Sleep(23 * time.Hour)
		expect("")
		time.Sleep(time.Hour)
		expect("away for a day")
		must(r.nc.SubscribeSync("to"))
		time.Sleep(time.Second)
		expect("")
	})
}
