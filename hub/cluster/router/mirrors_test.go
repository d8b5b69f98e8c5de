package router_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/testkit/nodetest"
)

// counterOrigin is a stream to be mirrored whose messages have no data, so it needs to store only
// their number.
type counterOrigin struct{ last atomic.Uint64 }

type counterFeed struct {
	*counterOrigin
	through uint64
}

func (o *counterOrigin) Open(_ context.Context, req *origin.Request) (origin.Feed, error) {
	return &counterFeed{o, req.Position.Through}, nil
}

func (*counterOrigin) Release(context.Context, *origin.Request) {}
func (*counterFeed) Confirm(command.CopyPosition)               {}
func (*counterFeed) Close()                                     {}

func (f *counterFeed) Next(ctx context.Context) (*origin.Batch, error) {
	select {
	case <-time.After(100 * time.Millisecond):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	b := new(origin.Batch)
	for f.through < f.last.Load() {
		f.through++
		b.Msgs = append(b.Msgs, command.CopyMsg{Seq: f.through, Subject: "O"})
	}
	b.To.Through = f.through
	return b, nil
}

func TestMirrors_InCluster(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		feeds := new(counterOrigin)
		for _, n := range r.Nodes {
			n.Engine.SetLinkFeed(feeds)
		}
		js := r.js(0)
		create(js, "O", 1)
		home := r.Leader("O")
		js = r.js(home + 1)
		publish(js, "O", 3)
		feeds.last.Add(3)
		from := &jetstream.StreamSource{Name: "O"}
		mirror := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "M", Replicas: 3, Mirror: from}))
		must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Replicas: 3, Sources: []*jetstream.StreamSource{from}}))
		equal(t, "mirror_direct", mirror.CachedInfo().Config.MirrorDirect, true)
		equal(t, "alternates", ask[api.StreamInfo](js, "STREAM.INFO.O", "").Alternates, "[{O  n} {M  n}]")
		expect(t, js, "STREAM.UPDATE.O", `{"name":"O","subjects":["O"],"sources":[{"name":"M"}]}`, 10052)
		expect(t, js, "STREAM.UPDATE.M", `{"name":"M","num_replicas":3,"mirror":{"name":"S"}}`, 10055)

		for total := 6; total <= 12; total += 3 {
			for _, name := range []string{"M", "S"} {
				expect(t, js, "STREAM.LEADER.STEPDOWN."+name, "", 0)
			}
			feeds.last.Add(3)
			time.Sleep(2 * time.Second)
			for _, name := range []string{"M", "S"} {
				st := ask[api.StreamInfo](js, "STREAM.INFO."+name, "").State
				equal(t, "messages and last sequence of "+name, []uint64{st.Msgs, st.LastSeq}, []int{total, total})
			}
		}

		for r.Leader("M") == home {
			expect(t, js, "STREAM.LEADER.STEPDOWN.M", "", 0)
			time.Sleep(2 * time.Second)
		}
		answers := func(i int) string {
			return must(r.Connect(i%len(r.Nodes)).Request("$JS.API.DIRECT.GET.O.O", nil, timeout)).Header.Get("Nats-Stream")
		}
		equal(t, "with the origin", answers(home+1)+answers(home+2), "OO")
		r.kill(home)
		time.Sleep(10 * time.Second)
		equal(t, "without the origin", answers(home+1)+answers(home+2), "MM")

		expect(t, js, "STREAM.UPDATE.M", `{"name":"M","num_replicas":3,"subjects":["M"]}`, 0)
		equal(t, "sequence after the promotion", must(js.Publish(ctx, "M", nil)).Sequence, 13)
	})
}
