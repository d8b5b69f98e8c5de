package router_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

func TestStreams_EveryNodeAnswersAlike(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		for i, replicas := range []int{1, 2, 3} {
			a, b, c := r.js(i), r.js(i+1), r.js(i+2)
			info := create(a, "S", replicas).CachedInfo()
			equal(t, "cluster", []any{info.Cluster.Name, info.Cluster.Leader, len(info.Cluster.Replicas)}, []any{"n", r.Nodes[r.Leader("S")].Name, replicas - 1})
			equal(t, "created again", create(b, "S", replicas).CachedInfo().Created, info.Created)
			info.Config.Subjects = []string{"s.*"}
			equal(t, "subjects", must(c.UpdateStream(ctx, info.Config)).CachedInfo().Config.Subjects, "[s.*]")
			for n, js := range []jetstream.JetStream{a, b, c} {
				ack := must(js.Publish(ctx, "s.a", fmt.Append(nil, n), jetstream.WithRetryAttempts(0)))
				s := must(js.Stream(ctx, "S"))
				equal(t, "last sequence", s.CachedInfo().State.LastSeq, n+1)
				equal(t, "message", string(must(s.GetMsg(ctx, ack.Sequence)).Data), n)
				equal(t, "name", must(js.StreamNameBySubject(ctx, "s.a")), "S")
				check(s.DeleteMsg(ctx, ack.Sequence))
				check(s.Purge(ctx))
			}
			check(b.DeleteStream(ctx, "S"))
			expect(t, c, "STREAM.INFO.S", "", 10059)
		}
	})
}

func TestStreams_Refusals(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		must(create(r.js(0), "S", 2).CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "P", DeliverSubject: "out"}))
		for i := range r.Nodes {
			js := r.js(i)
			for _, c := range []struct {
				op, body string
				code     uint16
			}{
				{"STREAM.CREATE.S", `{"name":"S","max_msgs":1}`, 10058},
				{"STREAM.CREATE.X", `{"name":"X","subjects":["S"]}`, 10065},
				{"STREAM.CREATE.X", `{"name":"X","num_replicas":5}`, 10005},
				{"STREAM.CREATE.X", `{"name":"X","num_replicas":6}`, 10052},
				{"STREAM.CREATE.X", `{"name":"X","sealed":true}`, 10052},
				{"STREAM.CREATE.X", `{"name":"X","placement":{"tags":["ssd"]}}`, 10005},
				{"STREAM.CREATE.X", `{"name":"X","placement":{"cluster":"far"}}`, 10005},
				{"STREAM.CREATE.X", `{"name":"Y"}`, 10056},
				{"STREAM.CREATE.X", `{`, 10025},
				{"STREAM.UPDATE.X", `{"name":"X"}`, 10059},
				{"STREAM.UPDATE.X", `{"name":"Y"}`, 10056},
				{"CONSUMER.CREATE.X.C", `{"stream_name":"Y","config":{}}`, 10056},
				{"STREAM.PURGE.X", `{`, 10025},
				{"STREAM.PURGE.X", "", 10059},
				{"STREAM.RESTORE.X", "", 10003},
				{"STREAM.UPDATE.S", `{"name":"S","storage":"memory"}`, 10052},
				{"STREAM.UPDATE.S", `{"name":"S","subjects":["out"]}`, 10081},
				{"STREAM.DELETE.X", "", 10059},
				{"STREAM.INFO", "", 10003},
				{"NOTHING", "", 10003},
				{"CONSUMER.INFO.S.X", "", 10014},
				{"CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"num_replicas":3}}`, 10126},
				{"CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"num_replicas":2}}`, 0},
				{"CONSUMER.LEADER.STEPDOWN.S.X", "", 10014},
				{"STREAM.LEADER.STEPDOWN.X", "", 10059},
				{"STREAM.PEER.REMOVE.S", "", 10003},
				{"STREAM.PEER.REMOVE.S", `{"peer":"nobody"}`, 10040},
				{"META.LEADER.STEPDOWN", "", 10003},
			} {
				expect(t, js, c.op, c.body, c.code)
			}
			for op := range strings.FieldsSeq(`STREAM.INFO.X STREAM.MSG.GET.X CONSUMER.NAMES.X CONSUMER.LIST.X CONSUMER.INFO.X.C
				CONSUMER.DELETE.X.C CONSUMER.PAUSE.X.C CONSUMER.RESET.X.C CONSUMER.LEADER.STEPDOWN.X.C`) {
				expect(t, js, op, "", 10059)
			}
			for _, subject := range []string{"API.DIRECT.GET.X.a", "API.CONSUMER.MSG.NEXT.X.C", "API.CONSUMER.MSG.NEXT.S.X", "ACK.S.X.1.1.1.1.0", "ACK.S"} {
				_, err := js.Conn().Request("$JS."+subject, nil, timeout)
				equal(t, subject, err, nats.ErrNoResponders)
			}
		}
	})
}

func TestStreams_ListNamesTheMissing(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		create(js, "ALL", 3)
		for _, m := range r.Nodes {
			expect(t, js, "STREAM.CREATE."+m.Name, fmt.Sprintf(`{"name":%[1]q,"placement":{"preferred":%[1]q}}`, m.Name), 0)
		}
		list := ask[api.StreamListResponse](js, "STREAM.LIST", `{"offset":1}`)
		equal(t, "total and page", []int{list.Total, len(list.Streams)}, "[4 3]")
		for _, s := range list.Streams {
			equal(t, "leader", s.Cluster.Leader, s.Config.Name)
		}
		r.Kill(2)
		list = ask[api.StreamListResponse](js, "STREAM.LIST", "")
		equal(t, "listed and missing", []any{len(list.Streams), list.Missing}, "[3 [n2]]")
		equal(t, "names", ask[api.StreamNamesResponse](js, "STREAM.NAMES", "").Streams, "[ALL n0 n1 n2]")
		expect(t, js, "STREAM.INFO.n2", "", 10118)
		expect(t, js, "STREAM.DELETE.n2", "", 0)
	})
}

func TestStreams_ScaleAndRemovePeer(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(1)
		s := create(js, "S", 1)
		c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		publish(js, "S", 3)
		for i, replicas := range []int{3, 1, 2} {
			expect(t, js, "STREAM.UPDATE.S", fmt.Sprintf(`{"name":"S","num_replicas":%d}`, replicas), 0)
			r.Await("the stream is scaled", func() bool {
				peers := must(s.Info(ctx)).Cluster.Replicas
				return len(peers) == replicas-1 && (replicas == 1 || peers[0].Current)
			})
			m := must(c.Next())
			check(m.DoubleAck(ctx))
			equal(t, "sequence", seq(m), i+1)
		}
		for _, op := range []string{"STREAM.PEER.REMOVE.S", "STREAM.PEER.EVACUATE.S"} {
			old := s.CachedInfo().Cluster.Leader
			expect(t, js, op, fmt.Sprintf(`{"peer":%q}`, old), 0)
			r.Await("the peer is replaced", func() bool {
				now := must(s.Info(ctx)).Cluster
				return now.Leader != old && len(now.Replicas) == 1 && now.Replicas[0].Name != old
			})
		}
		equal(t, "messages", s.CachedInfo().State.Msgs, 3)
	})
}

func TestAdvisories_EachOnce(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js, events := r.js(0), make(chan *nats.Msg, 100)
		must(js.Conn().ChanSubscribe("$JS.EVENT.ADVISORY.>", events))
		expect(t, js, "STREAM.CREATE.S", `{"name":"S","num_replicas":3}`, 0)
		expect(t, r.js(1), "STREAM.CREATE.S", `{"name":"S","num_replicas":3}`, 0)
		expect(t, r.js(2), "STREAM.UPDATE.S", `{"name":"S","num_replicas":3,"max_msgs":5}`, 0)
		time.Sleep(time.Second) // wait for the advisories, which are published periodically
		expect(t, js, "CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"durable_name":"C"}}`, 0)
		expect(t, js, "STREAM.LEADER.STEPDOWN.S", "", 0)
		time.Sleep(time.Second)
		expect(t, js, "CONSUMER.DELETE.S.C", "", 0)
		expect(t, js, "STREAM.DELETE.S", "", 0)
		time.Sleep(time.Second)
		seen := map[string]int{}
		for len(events) > 0 {
			seen[strings.TrimPrefix((<-events).Subject, "$JS.EVENT.ADVISORY.")]++
		}
		equal(t, "advisories", seen, map[string]int{
			"API": 7, "STREAM.CREATED.S": 1, "STREAM.UPDATED.S": 1, "STREAM.DELETED.S": 1, "STREAM.LEADER_ELECTED.S": 2,
			"CONSUMER.CREATED.S.C": 1, "CONSUMER.DELETED.S.C": 1, "CONSUMER.LEADER_ELECTED.S.C": 1,
		})
	})
}

func TestStreams_EngineChangesGoThroughTheCluster(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(1)
		s := must(r.Nodes[0].Engine.EnsureStream(api.StreamConfig{Name: "S"}))
		check(s.Reconfigure(func(cfg *api.StreamConfig) {
			expect(t, js, "STREAM.UPDATE.S", `{"name":"S","num_replicas":3}`, 0)
			cfg.MaxMsgs = 7
		}))
		cfg := must(js.Stream(ctx, "S")).CachedInfo().Config
		equal(t, "limit and replicas", []any{cfg.MaxMsgs, cfg.Replicas}, "[7 3]")
		check(s.Delete())
		expect(t, js, "STREAM.INFO.S", "", 10059)
	})
}

func TestStreams_FewListsAtATime(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		const n = 100
		js := r.js(0)
		create(js, "S", 3)
		answers := must(js.Conn().SubscribeSync("answers"))
		var times []time.Time
		for range n {
			check(js.Conn().PublishRequest("$JS.API.STREAM.LIST", answers.Subject, nil))
		}
		for range n {
			equal(t, "listed", strings.Contains(string(must(answers.NextMsg(timeout)).Data), `"name":"S"`), true)
			times = append(times, time.Now())
		}
		equal(t, "several rounds", times[n-1].Sub(times[0]) >= 12*delay, true)
	})
}
