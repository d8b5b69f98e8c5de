package jetstream

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/origin"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
)

// originRig is a test server with two streams. Stream C mirrors or sources stream O, and reads it
// through a consumer.
type originRig struct{ *copyRig }

func newOriginRig(t *testing.T, o, c jetstream.StreamConfig, tweak ...func(*Options)) originRig {
	c.Name = "C"
	r := originRig{&copyRig{cfg: c, tweak: tweak}}
	r.open(t, t.TempDir())
	r.createOrigin(o)
	return r
}

func (r originRig) open(t *testing.T, dir string) {
	r.node = startInProcess(t, dir, r.tweak...)
	r.nc, r.js = r.connect()
	settleCopies()
}

func (r originRig) createOrigin(o jetstream.StreamConfig) {
	o.Name, o.Subjects = "O", []string{"a", "b"}
	createStream(r.t, r.js, o)
}

func (r originRig) createCopy() {
	createStream(r.t, r.js, r.cfg)
	settleCopies()
}

// publish publishes each text as a message. The first letter of the text is used as the subject.
func (r originRig) publish(texts ...string) {
	for _, text := range texts {
		must(r.js.Publish(testContext(r.t), text[:1], []byte(text)))
	}
	settleCopies()
}

// request sends a request to the JetStream API, which must succeed.
func (r originRig) request(op, body string) {
	r.t.Helper()
	var res api.Response // only the response's own error counts: a new copy may already show one for its origin
	if m := must(r.nc.RequestWithContext(testContext(r.t), "$JS.API."+op, []byte(body))); json.Unmarshal(m.Data, &res) != nil || res.Error != nil {
		r.t.Fatalf("%s: %s", op, m.Data)
	}
	settleCopies()
}

func (r originRig) expectOrigin(want string, consumers int) {
	r.t.Helper()
	o := must2(r.e.Stream("O"))
	if got := listing(o); got != want || o.NumConsumers() != consumers || len(o.ConsumerInfos()) != consumers {
		r.t.Fatalf("the origin has %q and %d consumers, want %q and %d", got, o.NumConsumers(), want, consumers)
	}
}

func TestMirrorOfLimitsStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := jetstream.StreamConfig{Mirror: &jetstream.StreamSource{Name: "O", FilterSubject: "a", OptStartSeq: 4}}
		r := newOriginRig(t, jetstream.StreamConfig{MaxConsumers: 1, ConsumerLimits: jetstream.StreamConsumerLimits{MaxAckPending: 5}}, cfg)
		r.publish("a1")
		r.createCopy()
		must(r.js.CreateConsumer(testContext(t), "O", jetstream.ConsumerConfig{Durable: "ONLY"}))
		r.end(false)
		r.open(t, r.dir) // after this restart, the mirror's start sequence is beyond O's last message; that must not be mistaken for O having been restored from a backup
		r.publish("a2", "b3", "a4", "b5", "a6")
		r.expect("4=a4 6=a6")
		r.expectOrigin("1=a1 2=a2 3=b3 4=a4 5=b5 6=a6", 1)

		if err := r.js.DeleteStream(testContext(t), "O"); err != nil {
			t.Fatal(err)
		}
		settleCopies()
		r.expectError(10059, "stream not found")
		r.createOrigin(jetstream.StreamConfig{})
		r.publish("a1", "a2", "a3", "a4", "a5", "a6", "a7")
		r.expectError(10029, "deleted and created again")
		r.expect("4=a4 6=a6")
	})
}

// A killed origin forgets the consumer without a word. The feed must ask for a new one in a second.
func TestFeedNoticesSilence(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, mirrorOfO())
		r.createCopy()
		requests := must(r.nc.SubscribeSync("$JS.API.CONSUMER.CREATE.O"))
		if m, err := nextMsg(requests, time.Minute); err == nil {
			t.Fatalf("a working consumer was replaced: %s", m.Data)
		}
		must(r.js.Publish(testContext(t), "a", nil))
		synctest.Wait()
		must2(r.e.Stream("O")).setPaused(true)
		must(nextMsg(requests, 1100*time.Millisecond))
	})
}

func TestSourceOfRecreatedStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, sourceOfO())
		r.createCopy()
		r.publish("a1", "a2")
		if err := r.js.DeleteStream(testContext(t), "O"); err != nil {
			t.Fatal(err)
		}
		absence := time.Hour
		if testing.Short() {
			absence = 3 * time.Minute
		}
		time.Sleep(absence)
		r.createOrigin(jetstream.StreamConfig{})
		r.publish("b1") // publish also waits a second, in which the source has to find the recreated stream
		r.expect("1=a1 2=a2 3=b1")
		r.expectError(0, "")
	})
}

func TestCopyConsumesOrigin(t *testing.T) {
	for _, retention := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		runInBubble(t, retention.String(), func(t *testing.T) {
			cfg := sourceOfO()
			cfg.MaxMsgs, cfg.Discard = 2, jetstream.DiscardNew
			r := newOriginRig(t, jetstream.StreamConfig{Retention: retention}, cfg)
			r.createCopy()
			r.publish("a1")
			r.expectOrigin("", 1)
			r.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 })
			r.publish("a2", "a3")
			r.expectOrigin("2=a2 3=a3", 1) // the messages were delivered to C's feed, but stay in O because C is full and has not stored them

			r.end(false)
			r.open(t, r.dir)
			r.expectOrigin("2=a2 3=a3", 1)
			r.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = 2 }) // C now has room for a part of the batch
			r.end(true)
			r.open(t, r.dir)
			r.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = -1 })
			settleCopies()
			r.expect("1=a1 2=a2 3=a3")
			r.expectOrigin("", 1)

			for range 1100 { // publish more messages than the consumer's max_ack_pending
				must(r.js.PublishAsync("b", nil))
			}
			settleCopies()
			r.expectOrigin("", 1)
			if n := r.stream().Info().State.Msgs; n != 1103 {
				t.Fatalf("the copy has %d messages", n)
			}
			if err := r.js.DeleteStream(testContext(t), "C"); err != nil {
				t.Fatal(err)
			}
			settleCopies()
			r.expectOrigin("", 0)
		})
	}
}

// A copy that returns after a crash takes its consumer back, although its old connection still seems
// to be subscribed.
func TestCopyTakesItsConsumerBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, jetstream.StreamConfig{})
		r.publish("a1")
		for _, deliver := range []string{"old", "new"} {
			body := `{"stream_name":"O","config":{"name":"S","deliver_subject":"` + deliver + `","direct":true,"sourcing":true}}`
			if m := must(r.nc.RequestWithContext(testContext(t), "$JS.API.CONSUMER.CREATE.O", []byte(body))); strings.Contains(string(m.Data), `"error"`) {
				t.Fatalf("%s: %s", deliver, m.Data)
			}
			if m := must(must(r.nc.SubscribeSync(deliver)).NextMsgWithContext(testContext(t))); string(m.Data) != "a1" {
				t.Fatalf("%s gets %v %q", deliver, m.Header, m.Data)
			}
		}
	})
}

func TestCopyThroughNamedConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, jetstream.StreamConfig{})
		create := func(policy string) {
			r.request("CONSUMER.CREATE.O.N", `{"stream_name":"O","config":{"durable_name":"N","deliver_subject":"d","ack_policy":"`+policy+`"}}`)
		}
		create("explicit")
		r.request("STREAM.CREATE.C", `{"name":"C","mirror":{"name":"O","consumer":{"name":"N","deliver_subject":"d"}}}`)
		r.publish("a1")
		r.expectError(10214, "flow control")
		r.request("CONSUMER.DELETE.O.N", "")
		create("flow_control")
		r.publish("a2")
		r.expect("1=a1 2=a2")
		r.request("STREAM.DELETE.C", "")
		r.expectOrigin("", 1) // the user created this consumer, so it must not be deleted with C
	})
}

// A named consumer that is recreated with a wider filter delivers messages from before the copy's
// position. They must stay in the work queue until they are copied.
func TestCopyThroughWidenedConsumer(t *testing.T) {
	const named = `{"name":"O","consumer":{"name":"N","deliver_subject":"d"}}`
	for kind, c := range map[string]struct{ setting, copied, kept, stop string }{
		"source": {`"sources":[` + named + `]`, "1=a2 2=b1 3=b3", "", ""},
		"mirror": {`"mirror":` + named, "2=a2", "1=b1 3=b3", "changed consumer"},
	} {
		runInBubble(t, kind, func(t *testing.T) {
			r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, jetstream.StreamConfig{})
			create := func(filter string) {
				r.request("CONSUMER.CREATE.O.N", `{"stream_name":"O","config":{"durable_name":"N","deliver_subject":"d","ack_policy":"flow_control","filter_subject":"`+filter+`"}}`)
			}
			create("a")
			r.request("STREAM.CREATE.C", `{"name":"C",`+c.setting+`}`)
			r.publish("b1", "a2", "b3")
			r.request("CONSUMER.DELETE.O.N", "")
			create("")
			settleCopies()
			r.expect(c.copied)
			r.expectOrigin(c.kept, 1)
			if c.stop != "" {
				r.expectError(10029, c.stop)
			}
		})
	}
}

// farOrigins is an origin.Provider that reads the streams of another server.
type farOrigins struct {
	origin.Consumers
	account *broker.Account
}

func (p *farOrigins) Open(ctx context.Context, req *origin.Request) (origin.Feed, error) {
	far := *req
	far.Account = p.account
	return p.Consumers.Open(ctx, &far)
}

// The origin is restored from a backup, and takes new messages before the copy connects again.
func TestCopyOfRestoredOrigin(t *testing.T) {
	const limits, queue = jetstream.LimitsPolicy, jetstream.WorkQueuePolicy
	for _, c := range []struct {
		name         string
		retention    jetstream.RetentionPolicy
		cfg          jetstream.StreamConfig
		late         bool // the copy first connects after the backup
		added        []string
		copied, kept string
	}{
		{"source of a queue", queue, sourceOfO(), false, []string{"b2"}, "1=a1 2=a2 3=a3 4=b2", ""},
		{"source of a queue that overtakes it", queue, sourceOfO(), false, []string{"b2", "b3", "b4"}, "1=a1 2=a2 3=a3 4=b2 5=b3 6=b4", ""},
		{"source of a queue without its consumer", queue, sourceOfO(), true, []string{"b2"}, "1=a1 2=a2 3=a3 4=a1 5=b2", ""},
		{"mirror of a queue", queue, mirrorOfO(), false, []string{"b2", "b3", "b4"}, "1=a1 2=a2 3=a3", "2=b2 3=b3 4=b4"},
		{"source of a limits stream", limits, sourceOfO(), false, []string{"b2", "b3", "b4"}, "1=a1 2=a2 3=a3 4=b2 5=b3 6=b4", "1=a1 2=b2 3=b3 4=b4"},
		{"mirror of a limits stream", limits, mirrorOfO(), false, []string{"b2", "b3", "b4"}, "1=a1 2=a2 3=a3", "1=a1 2=b2 3=b3 4=b4"},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			o, r := newOriginRig(t, jetstream.StreamConfig{Retention: c.retention}, jetstream.StreamConfig{}), newCopyRig(t, c.cfg)
			connect := func() {
				r.e.SetLinkFeed(&farOrigins{account: o.srv.Account()})
				settleCopies()
			}
			stop := func() {
				r.e.SetLinkFeed(nil)
				o.end(true)
			}
			if o.publish("a1"); !c.late {
				connect()
			}
			stop()
			backup := t.TempDir()
			if err := os.CopyFS(backup, os.DirFS(o.dir)); err != nil {
				t.Fatal(err)
			}
			o.open(t, o.dir)
			connect()
			o.publish("a2", "a3")
			stop()
			o.open(t, backup)
			o.publish(c.added...)
			connect()
			r.expect(c.copied)
			if n := r.stream().Copies()[0].Repeats; n != uint64(strings.Count(c.copied, "a1")-1) {
				t.Errorf("%d messages count as possible repeats", n)
			}
			if got := listing(must2(o.e.Stream("O"))); got != c.kept {
				t.Fatalf("the origin has %q, want %q", got, c.kept)
			}
			if c.cfg.Mirror != nil {
				r.expectError(10029, "restored to an older state")
			}
		})
	}
}

// The origin is restored from a disk image, and its clock is behind the copied messages.
func TestSourceOfARestoredImage(t *testing.T) {
	for _, restarts := range []int{0, 2} {
		bubble.Test(t, func(t *testing.T) {
			o, r := newOriginRig(t, jetstream.StreamConfig{}, jetstream.StreamConfig{}), newCopyRig(t, sourceOfO())
			connect := func() {
				r.e.SetLinkFeed(&farOrigins{account: o.srv.Account()})
				settleCopies()
			}
			restart := func(dir string) {
				r.e.SetLinkFeed(nil)
				o.end(true)
				o.open(t, dir)
			}
			connect()
			o.publish("a1")
			r.e.SetLinkFeed(nil)
			o.end(true)
			image := t.TempDir()
			must(0, os.CopyFS(image, os.DirFS(o.dir)))
			o.open(t, o.dir)
			for range restarts {
				restart(o.dir)
			}
			connect()
			o.publish("a2", "a3")
			o.tweak = append(o.tweak, func(o *Options) { o.Now = func() time.Time { return time.Now().Add(-time.Hour) } })
			restart(image)
			o.publish("b2", "b3", "b4")
			restart(image)
			o.request("STREAM.MSG.DELETE.O", `{"seq":3,"no_erase":true}`)
			connect()
			r.expect("1=a1 2=a2 3=a3 4=b2 5=b4")
		})
	}
}

// nats-server does not say that a limits stream was restored. A search by time finds the new messages.
func TestFeedSearchesByTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
		create := func(delivered uint64) {
			o.respond("CREATE.FAR", &api.ConsumerInfo{
				Config: &api.ConsumerConfig{}, Delivered: api.SequenceInfo{Stream: delivered}, NumPending: 1, TimeStamp: time.Now(),
			})
		}
		create(0)
		o.deliverAt(1, 1, 10, "one")
		o.deliverAt(2, 2, 20, "two")
		o.deliverAt(3, 3, 30, "three")
		o.deliver(9, 9, "after a gap")
		create(3)
		create(0) // the search is not exact
		if at := o.consumer.OptStartTime; at == nil || at.UnixNano() != 31 {
			t.Fatalf("the search starts at %v", at)
		}
		create(0)
		o.deliverAt(1, 1, 10, "one")
		o.deliverAt(2, 2, 40, "new")
		create(1)
		o.deliverAt(1, 2, 40, "new")
		o.expect("1=one 2=two 3=three 4=new")
	})
}

func TestOriginGetsInterestRetention(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := sourceOfO()
		cfg.MaxMsgs, cfg.Discard = 1, jetstream.DiscardNew
		r := newOriginRig(t, jetstream.StreamConfig{}, cfg)
		r.createCopy()
		r.publish("a1", "a2")
		must(r.js.UpdateStream(testContext(t), jetstream.StreamConfig{Name: "O", Subjects: []string{"a", "b"}, Retention: jetstream.InterestPolicy}))
		r.publish("a3")
		r.end(false) // the deliveries that wait for room in C are lost
		r.open(t, r.dir)
		r.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = -1 })
		r.expect("1=a1 2=a2 3=a3")
		r.expectOrigin("", 1)
	})
}

func TestMemoryCopyKeepsItsConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := sourceOfO()
		cfg.Storage = jetstream.MemoryStorage
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.InterestPolicy}, cfg)
		r.createCopy()
		r.publish("a1")
		r.end(true)
		r.open(t, r.dir)
		r.publish("a2")
		r.expect("1=a2")
		r.expectOrigin("", 1)
		r.request("STREAM.DELETE.C", "")
		r.expectOrigin("", 0)
	})
}

func TestOriginChecksIdentity(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, jetstream.StreamConfig{})
		identity := must2(r.e.Stream("O")).Identity()
		var names []string
		for _, expect := range []string{"", identity, "other"} {
			m := must(r.nc.RequestMsgWithContext(testContext(t), &nats.Msg{
				Subject: "$JS.API.CONSUMER.CREATE.O", Header: nats.Header{api.HeaderStreamIdentity: {expect}},
				Data: []byte(`{"stream_name":"O","config":{"name":"M","deliver_subject":"d","direct":true,"sourcing":true}}`),
			}))
			var res api.ConsumerInfoResponse
			switch err := json.Unmarshal(m.Data, &res); {
			case err != nil:
				t.Fatal(err)
			case expect == "other" && res.Error != nil && res.Error.ErrCode == 10225:
			case expect == "other", res.Error != nil, m.Header.Get(api.HeaderStreamIdentity) != identity, slices.Contains(names, res.Name):
				t.Fatalf("expecting %q: %v %s", expect, m.Header, m.Data)
			default:
				names = append(names, res.Name)
			}
		}
		r.expectOrigin("", 0)
	})
}

// scriptedOrigin is a client that answers JetStream API requests under an API prefix. It stands in
// for the stream that C sources.
type scriptedOrigin struct {
	originRig
	api, flow *nats.Subscription
	consumer  api.ConsumerConfig // the configuration in the latest request to create a consumer
}

func newScriptedOrigin(t *testing.T, prefix string, cfg jetstream.StreamConfig) *scriptedOrigin {
	cfg.Sources = []*jetstream.StreamSource{{Name: "FAR", External: &jetstream.ExternalStream{APIPrefix: prefix}}}
	o := &scriptedOrigin{originRig: newOriginRig(t, jetstream.StreamConfig{}, cfg)}
	o.api, o.flow = must(o.nc.SubscribeSync(prefix+".>")), must(o.nc.SubscribeSync("$JS.FC.>"))
	createStream(t, o.js, o.cfg)
	return o
}

// respond waits up to a second for a request, and responds with doc.
func (o *scriptedOrigin) respond(op string, doc any) {
	o.t.Helper()
	m, err := nextMsg(o.api, time.Second)
	if err != nil || !strings.HasSuffix(m.Subject, op) {
		o.t.Fatalf("awaiting %s: %v, %v", op, m, err)
	}
	if len(m.Data) > 0 {
		o.consumer = api.ConsumerConfig{}
		if err := json.Unmarshal(m.Data, &struct{ Config *api.ConsumerConfig }{&o.consumer}); err != nil {
			o.t.Fatal(err)
		}
	}
	if err := m.Respond(must(json.Marshal(doc))); err != nil {
		o.t.Fatal(err)
	}
	synctest.Wait()
}

// accept answers a request to create a consumer, and checks that the consumer starts right after
// the sequence given as through. last is the last sequence that the fake origin stream reports.
func (o *scriptedOrigin) accept(policy api.AckPolicy, through, last uint64) {
	o.t.Helper()
	o.respond("CREATE.FAR", &api.ConsumerInfo{Config: &api.ConsumerConfig{AckPolicy: policy, Heartbeat: time.Second}})
	if start := o.consumer.OptStartSeq; max(start, 1) != through+1 {
		o.t.Fatalf("the consumer starts at %d, want %d", start, through+1)
	}
	if through > 0 {
		o.respond("INFO.FAR", &api.StreamInfo{State: api.StreamState{LastSeq: last}})
	}
}

// deliver and status publish their messages as the server itself, because a client may not use
// these reply subjects.

func (o *scriptedOrigin) deliver(consumerSeq, seq int, data string) {
	o.deliverAt(consumerSeq, seq, 1, data)
}

func (o *scriptedOrigin) deliverAt(consumerSeq, seq, timestamp int, data string) {
	reply := fmt.Sprintf("$JS.ACK.FAR.X.1.%d.%d.%d.0", seq, consumerSeq, timestamp)
	o.srv.Account().Publish(o.consumer.DeliverSubject, reply, nil, []byte(data))
	synctest.Wait()
}

func (o *scriptedOrigin) status(reply, lines string) {
	o.srv.Account().Publish(o.consumer.DeliverSubject, reply, []byte("NATS/1.0 100 Status\r\n"+lines+"\r\n"), nil)
	synctest.Wait()
}

func TestFeedReplacesItsConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
		o.respond("CREATE.FAR", &api.Response{Error: api.ErrRequiredApiLevel})
		if o.accept(api.AckNone, 0, 0); o.consumer.Sourcing {
			t.Fatal("an older origin was asked for sourcing again")
		}
		o.deliver(1, 5, "five")
		o.deliver(3, 7, "after a gap")
		o.deliver(2, 6, "late")
		o.accept(api.AckNone, 5, 7)
		o.deliver(1, 6, "six")
		o.status("", "Nats-Last-Consumer: 2\r\n") // this heartbeat names delivery 2, which never arrived, so the feed must replace its consumer
		o.accept(api.AckNone, 6, 7)
		o.expectError(0, "")

		for range 2 { // the reported error stays, although each request to create a consumer succeeds
			time.Sleep(3500 * time.Millisecond)
			o.accept(api.AckNone, 6, 7)
			o.expectError(10045, "sends nothing")
		}
		o.deliver(1, 7, "seven")
		o.expectError(0, "")

		o.deliver(5, 8, "after a gap")
		o.accept(api.AckNone, 7, 3) // the origin now ends at sequence 3 although 7 was copied, as after a restore from a backup
		o.accept(api.AckNone, 3, 3)
		o.deliver(1, 4, "four")
		o.expect("1=five 2=six 3=seven 4=four")
	})
}

// nats-server 2.10 takes the request for a sourcing consumer as an update of the previous one.
func TestFeedLeavesTheConsumerOfAnOldOrigin(t *testing.T) {
	for _, answer := range []any{
		&api.Response{Error: api.ErrConsumerCreate.With("err", "deliver policy can not be updated")},
		&api.ConsumerInfo{Config: &api.ConsumerConfig{}, Delivered: api.SequenceInfo{Consumer: 3, Stream: 3}},
	} {
		bubble.Test(t, func(t *testing.T) {
			o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
			o.respond("CREATE.FAR", answer)
			previous := o.consumer.Name
			if o.accept(api.AckNone, 0, 0); o.consumer.Name == previous {
				t.Fatal("the origin was asked for the same consumer again")
			}
			o.deliver(1, 1, "one")
			o.expect("1=one")
		})
	}
}

// nats-server does not say that it was restored. The timestamps of its deliveries show it.
func TestFeedChecksRedeliveries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
		o.accept(api.AckFlowControl, 0, 0)
		o.deliverAt(1, 1, 10, "one")
		o.deliverAt(2, 2, 20, "two")
		o.deliver(9, 9, "after a gap")
		o.accept(api.AckFlowControl, 2, 9)
		o.deliverAt(1, 1, 10, "one")
		o.deliverAt(2, 2, 30, "new")
		o.status("$JS.FC.FAR.X.1", "")
		o.accept(api.AckFlowControl, 1, 9)
		if n, _, _ := o.flow.Pending(); n > 0 {
			t.Fatal("a message was acknowledged that the copy lacks")
		}
		o.deliverAt(1, 2, 30, "new")
		o.expect("1=one 2=two 3=new")
	})
}

// answersBeforeStoring reports whether a flow control request is answered before the delivered
// messages are stored.
func answersBeforeStoring(t *testing.T) (early bool) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{MaxMsgs: 1, Discard: jetstream.DiscardNew})
		o.accept(api.AckFlowControl, 0, 0)
		for seq := 1; seq <= 3; seq++ {
			o.deliver(seq, seq+10, "x")
		}
		o.status("$JS.FC.FAR.X.1", "")
		o.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = 2 })
		if _, err := nextMsg(o.flow, time.Second); err == nil {
			early = true
			return
		}
		o.update(func(c *jetstream.StreamConfig) { c.MaxMsgs = 3 })
		m := must(nextMsg(o.flow, time.Second))
		if m.Header.Get(api.HeaderLastConsumer) != "3" || m.Header.Get(api.HeaderLastStream) != "13" {
			t.Fatalf("the response names %v", m.Header)
		}
		for range 3 {
			o.status("", "Nats-Last-Consumer: 3\r\nNats-Consumer-Stalled: $JS.FC.FAR.X.1\r\n")
			must(nextMsg(o.flow, time.Second))
		}
		o.expectError(10228, "stalled")

		o.status("$JS.API.STREAM.DELETE.O", "") // this must get no response: only flow control subjects are answered
		o.expectOrigin("", 0)
	})
	return early
}

func TestFeedAnswersFlowControl(t *testing.T) {
	if answersBeforeStoring(t) {
		t.Fatal("flow control was answered before the messages were stored")
	}
}

func TestFeedBoundsItsQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// The stream rejects the large messages, so the test writes little to disk.
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{MaxMsgs: 1, Discard: jetstream.DiscardNew, MaxMsgSize: 10, Storage: jetstream.MemoryStorage})
		o.accept(api.AckNone, 0, 0)
		o.deliver(1, 1, "fits")
		o.deliver(2, 2, "waits")
		large := strings.Repeat("x", 1<<20)
		for seq := 3; seq < 70; seq++ {
			o.deliver(seq, seq, large)
		}
		o.cfg.MaxMsgs = -1
		must(o.js.UpdateStream(testContext(t), o.cfg))
		o.accept(api.AckNone, 66, 70)
	})
}

func TestFeedAcrossDomain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "$JS.far.API", jetstream.StreamConfig{})
		if o.accept(api.AckNone, 0, 0); o.consumer.Heartbeat != 30*time.Second {
			t.Fatalf("a heartbeat every %v", o.consumer.Heartbeat)
		}
		o.deliver(1, 1, "x")
		if err := o.api.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
		settleCopies()
		o.expectError(10045, "no responders")
		time.Sleep(10 * time.Minute)
		o.api = must(o.nc.SubscribeSync("$JS.far.API.>"))
		o.accept(api.AckNone, 1, 1)
		o.expectError(0, "")
	})
}

// A feed that gives up a request sends another, and listens only to the deliver subject of that one.
func TestLastRequestForAConsumerWins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, jetstream.StreamConfig{})
		r.publish("a1")
		for round := range 8 {
			var deliver string
			for attempt := range 3 {
				deliver = fmt.Sprintf("d.%d.%d", round, attempt)
				body := `{"stream_name":"O","config":{"name":"S","deliver_subject":"` + deliver + `","direct":true,"sourcing":true}}`
				if err := r.nc.PublishRequest("$JS.API.CONSUMER.CREATE.O", "reply", []byte(body)); err != nil {
					t.Fatal(err)
				}
			}
			settleCopies()
			if m, err := nextMsg(must(r.nc.SubscribeSync(deliver)), time.Second); err != nil || string(m.Data) != "a1" {
				t.Fatalf("%s gets %v, %v", deliver, m, err)
			}
		}
	})
}

func TestFeedReplacesSilentConsumerAcrossDomain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "$JS.far.API", jetstream.StreamConfig{})
		create := func(pending uint64) {
			t.Helper()
			o.respond("CREATE.FAR", &api.ConsumerInfo{Name: "N", Config: &api.ConsumerConfig{Heartbeat: 30 * time.Second}, NumPending: pending})
		}
		// The feed pauses for less than a second before its next request, and create waits that long.
		var delivered uint64
		keptFor := func(seconds int) {
			t.Helper()
			if m, err := nextMsg(o.api, time.Duration(seconds)*time.Second-time.Millisecond); err == nil {
				t.Fatalf("%s within %d s", m.Subject, seconds)
			}
			o.respond("INFO.FAR.N", &api.ConsumerInfo{Config: &api.ConsumerConfig{}, PushBound: true, Delivered: api.SequenceInfo{Consumer: delivered}})
		}
		for _, seconds := range []int{3, 6, 12} {
			create(1)
			keptFor(seconds)
		}
		create(1)
		o.expectError(10045, "sends nothing")
		o.status("", "Nats-Last-Consumer: 0\r\n")
		keptFor(105)
		create(0) // without pending messages, the first sign of life is a heartbeat
		keptFor(33)
		create(1)
		delivered = 1 // a message that is on its way may take any time
		keptFor(6)
		for range 20 {
			keptFor(30)
		}
		o.expectError(10045, "the line is slow")
		o.deliver(1, 1, "x")
		settleCopies()
		o.expect("1=x")
	})
}

// An edit that gives a copy another consumer keeps the origin's backlog, and leaves no consumer behind.
func TestEditOfACopyKeepsTheBacklog(t *testing.T) {
	for _, retention := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		for name, cfg := range map[string]jetstream.StreamConfig{
			"filter":           {Sources: []*jetstream.StreamSource{{Name: "O", FilterSubject: "a"}}},
			"mirror to source": mirrorOfO(),
		} {
			runInBubble(t, retention.String()+" "+name, func(t *testing.T) {
				cfg.MaxMsgs, cfg.Discard = 1, jetstream.DiscardNew
				r := newOriginRig(t, jetstream.StreamConfig{Retention: retention}, cfg)
				r.createCopy()
				r.publish("a1")
				r.publish("a2", "a3")
				unreachable := newFakeOrigin()
				unreachable.down = context.DeadlineExceeded
				r.e.SetLinkFeed(unreachable)
				r.update(func(c *jetstream.StreamConfig) { c.Mirror, c.Sources, c.MaxMsgs = nil, sourceOfO().Sources, -1 })
				time.Sleep(time.Minute)
				r.expectOrigin("2=a2 3=a3", 1)
				r.e.SetLinkFeed(nil)
				time.Sleep(time.Minute)
				r.expect("1=a1 2=a2 3=a3")
				r.expectOrigin("", 1)
				r.update(func(c *jetstream.StreamConfig) { c.Sealed = true })
				r.expectOrigin("", 0)
			})
		}
	}
}

// A copy deletes its consumer when the origin returns, unless it has got that origin again.
func TestReleaseIsRepeated(t *testing.T) {
	for _, again := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			o := newScriptedOrigin(t, "$JS.far.API", jetstream.StreamConfig{})
			o.accept(api.AckFlowControl, 0, 0)
			o.deliver(1, 1, "x")
			if err := o.api.Unsubscribe(); err != nil {
				t.Fatal(err)
			}
			cfg := must(o.js.Stream(testContext(t), "C")).CachedInfo().Config
			must(o.js.UpdateStream(testContext(t), jetstream.StreamConfig{Name: "C", Subjects: []string{"own"}}))
			time.Sleep(time.Hour)
			if again {
				must(o.js.UpdateStream(testContext(t), cfg))
			}
			settleCopies()
			if _, err := nextMsg(must(o.nc.SubscribeSync("$JS.far.API.CONSUMER.DELETE.>")), time.Hour); (err != nil) != again {
				t.Fatalf("added again: %v; waiting for the deletion: %v", again, err)
			}
		})
	}
}

// A job that a copy rejects stays in its work queue, and the copy reports that.
func TestRejectedJobStays(t *testing.T) {
	remove := func(r originRig) { r.request("STREAM.MSG.DELETE.O", `{"seq":2}`) }
	for name, c := range map[string]struct {
		cfg           jetstream.StreamConfig
		remedy        func(originRig)
		problem, want string
	}{
		"raised size": {jetstream.StreamConfig{MaxMsgSize: 3}, func(r originRig) {
			r.update(func(c *jetstream.StreamConfig) { c.MaxMsgSize = -1 })
		}, "delete message 2", "1=a1 2=along 3=b3"},
		"deleted job": {jetstream.StreamConfig{MaxMsgSize: 3}, remove, "delete message 2", "1=a1 2=b3"},
		"full subject": {jetstream.StreamConfig{MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, DiscardNewPerSubject: true}, func(r originRig) {
			r.request("STREAM.PURGE.C", "")
		}, "per subject", "2=along 3=b3"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c.cfg.Sources = sourceOfO().Sources
			r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, c.cfg)
			r.createCopy()
			r.publish("a1")
			r.publish("along", "b3")
			time.Sleep(time.Minute)
			r.expectOrigin("2=along 3=b3", 1)
			r.expectError(10077, c.problem)
			c.remedy(r)
			time.Sleep(2 * time.Minute)
			r.expect(c.want)
			r.expectOrigin("", 1)
			r.expectError(0, "")
		})
	}
}

// A copy counts what its origin removes first, and what a purge of the mirror has passed.
func TestCopyCountsWhatItMisses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{MaxMsgs: 1}, mirrorOfO())
		r.createCopy()
		r.publish("a1")
		unreachable := newFakeOrigin()
		unreachable.down = context.DeadlineExceeded
		r.e.SetLinkFeed(unreachable)
		settleCopies()
		r.publish("a2", "a3", "a4")
		r.e.SetLinkFeed(nil)
		time.Sleep(time.Minute)
		r.expect("1=a1 4=a4")
		r.request("STREAM.PURGE.C", `{"seq":100}`)
		r.publish("a5")
		for _, kill := range []bool{true, false} {
			r.end(kill)
			r.open(t, r.dir)
			if c := r.stream().Copies()[0]; c.Missed != 2 || c.Recent != 2 || c.Position.Skipped != 1 {
				t.Fatalf("%+v", c)
			}
		}
	})
}

// A filtered copy counts what its origin removes while the consumer waits.
func TestConnectedCopyCountsWhatItMisses(t *testing.T) {
	for _, retention := range []jetstream.RetentionPolicy{jetstream.LimitsPolicy, jetstream.WorkQueuePolicy} {
		runInBubble(t, retention.String(), func(t *testing.T) {
			r := newOriginRig(t, jetstream.StreamConfig{MaxMsgs: 2, Retention: retention, AllowAtomicPublish: true},
				jetstream.StreamConfig{Sources: []*jetstream.StreamSource{{Name: "O", FilterSubject: "a"}}})
			r.createCopy()
			r.publish("a1")
			time.Sleep(5 * time.Second)
			for i, subj := range []string{"a", "b", "a", "a", "a"} { // one record, so that nothing is delivered in between
				m := &nats.Msg{Subject: subj, Header: nats.Header{"Nats-Batch-Id": {"1"}, "Nats-Batch-Sequence": {fmt.Sprint(i + 1)}}}
				if i == 4 {
					m.Header.Set("Nats-Batch-Commit", "1")
				}
				must(r.nc.RequestMsg(m, time.Second))
			}
			time.Sleep(5 * time.Second)
			if c := r.stream().Copies()[0]; c.Unseen != 2 || c.Recent != 0 || r.stream().State().Msgs != 3 {
				t.Fatalf("%+v, with %q", c, listing(r.stream()))
			}
		})
	}
}

// A miss is certain if the copy has no filter, and the origin has no other reason for the gap.
func TestCopyTellsCertainMisses(t *testing.T) {
	type config = jetstream.StreamConfig
	for name, c := range map[string]struct {
		origin         config
		filter         string
		worker         bool
		missed, unseen uint64
	}{
		"filter":           {config{MaxMsgs: 2}, "a", false, 0, 3},
		"empty origin":     {config{MaxMsgs: 2}, "", false, 3, 0},
		"interest":         {config{MaxMsgs: 2, Retention: jetstream.InterestPolicy}, "", false, 3, 0},
		"work queue":       {config{MaxMsgs: 2, Retention: jetstream.WorkQueuePolicy}, "", false, 3, 0},
		"shared queue":     {config{MaxMsgs: 2, Retention: jetstream.WorkQueuePolicy}, "", true, 0, 3},
		"lifetimes":        {config{MaxMsgs: 2, AllowMsgTTL: true}, "", false, 3, 0},
		"replaced entries": {config{MaxMsgs: 9, MaxMsgsPerSubject: 1}, "", false, 0, 3},
	} {
		runInBubble(t, name, func(t *testing.T) {
			r := newOriginRig(t, c.origin, config{Sources: []*jetstream.StreamSource{{Name: "O", FilterSubject: c.filter}}})
			r.createCopy()
			if c.worker {
				must(r.js.CreateConsumer(testContext(t), "O", jetstream.ConsumerConfig{Durable: "W"}))
			}
			unreachable := newFakeOrigin()
			unreachable.down = context.DeadlineExceeded
			r.e.SetLinkFeed(unreachable)
			settleCopies()
			r.publish("a", "b", "a", "b", "a")
			r.e.SetLinkFeed(nil)
			time.Sleep(time.Minute)
			r.publish("b", "a")
			if got := r.stream().Copies()[0]; got.Missed != c.missed || got.Unseen != c.unseen {
				t.Fatalf("%+v", got)
			}
		})
	}
}

// The gaps that an interest stream had before the copy are no misses.
func TestOlderGapsAreNoMisses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.InterestPolicy, MaxAge: time.Hour}, sourceOfO())
		must(r.js.CreateConsumer(testContext(t), "O", jetstream.ConsumerConfig{Durable: "W", FilterSubject: "a"}))
		r.publish("b1", "a2", "b3", "a4", "b5")
		r.createCopy()
		r.publish("b6")
		r.expect("1=a2 2=a4 3=b6")
		if got := r.stream().Copies()[0]; got.Missed != 0 {
			t.Fatalf("%+v", got)
		}
	})
}

func TestCopySkipsAMessageAboveMaxBytes(t *testing.T) {
	for _, discard := range []jetstream.DiscardPolicy{jetstream.DiscardOld, jetstream.DiscardNew} {
		bubble.Test(t, func(t *testing.T) {
			cfg := mirrorOfO()
			cfg.MaxBytes, cfg.Discard = 1000, discard
			r := newOriginRig(t, jetstream.StreamConfig{}, cfg)
			r.createCopy()
			r.publish("a1", strings.Repeat("a", 1000), "a3")
			r.expect("1=a1 3=a3")
			if c := r.stream().Copies()[0]; c.Position.Skipped != 1 {
				t.Fatalf("%+v", c)
			}
		})
	}
}

func TestStreamDoesNotSourceItself(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, jetstream.StreamConfig{})
		r.request("STREAM.CREATE.C", `{"name":"C","subjects":["c"],"sources":[{"name":"C","external":{"api":""}}]}`)
		r.expectError(10045, "detected cycle")
		r.publish("c1")
		r.expect("1=c1")
	})
}

// A source waits when a message returns that it has copied, and that its stream exports.
func TestSourceDetectsACycleThroughAnExport(t *testing.T) {
	for exported, want := range map[string]string{"C": "1=a1", "OTHER": "1=a1 2=a1"} {
		runInBubble(t, exported, func(t *testing.T) {
			o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
			defer o.e.OnExport(func(_, stream string, _ []byte) (selected, sent bool) { return stream == exported, stream == exported })()
			o.accept(api.AckNone, 0, 0)
			o.deliver(1, 1, "a1")
			copied := must(must(o.js.Stream(testContext(t), "C")).GetMsg(testContext(t), 1))
			header := wire.AppendHeader(nil, "Nats-Stream-Source", copied.Header.Get("Nats-Stream-Source"))
			o.srv.Account().Publish(copied.Subject, "$JS.ACK.FAR.X.1.2.2.2.0", header, copied.Data)
			settleCopies()
			o.expect(want)
			if exported == "C" {
				o.expectError(10077, "detected cycle")
			}
		})
	}
}

// A source waits when a message returns through another source, also if it has an ID. A message that a client
// publishes again with the same marks is no circle.
func TestCycleOfTwoSources(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
		o.accept(api.AckNone, 0, 0)
		deliver := func(seq int, header ...string) {
			o.srv.Account().Publish(o.consumer.DeliverSubject, fmt.Sprintf("$JS.ACK.FAR.X.1.%d.%[1]d.%[1]d.0", seq), wire.AppendHeader(nil, header...), fmt.Append(nil, seq))
			settleCopies()
		}
		marks := func(seq uint64) string {
			return must(must(o.js.Stream(testContext(t), "C")).GetMsg(testContext(t), seq)).Header.Get("Nats-Copied-By")
		}
		const source, other = "Nats-Stream-Source", "BACK 1 > > back"
		deliver(1, source, other, "Nats-Msg-Id", "1")
		deliver(2, "Nats-Copied-By", marks(1))
		if marks(1) == "" || marks(2) != "" {
			t.Fatalf("the marks are %q and %q", marks(1), marks(2))
		}
		deliver(3, source, other, "Nats-Copied-By", marks(1), "Nats-Msg-Id", "3")
		o.expect("1=1 2=2")
		o.expectError(10077, "detected cycle")
	})
}

func TestSourceContinuesWhenItsOriginReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, sourceOfO())
		r.createCopy()
		r.publish("a1", "a2")
		backup := must(transfertest.Take(r.nc, "O", nil))
		r.publish("a3")
		r.request("STREAM.DELETE.O", "")
		r.createOrigin(jetstream.StreamConfig{})
		r.publish("b1")
		r.end(true)
		r.open(t, r.dir)
		r.request("STREAM.DELETE.O", "")
		must(backup.Restore(r.nc))
		r.publish("b3", "b4")
		time.Sleep(time.Minute)
		r.expect("1=a1 2=a2 3=a3 4=b1 5=b3 6=b4")
	})
}

func TestSourceAfterTheWrongBackup(t *testing.T) {
	for _, clean := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			r := newOriginRig(t, jetstream.StreamConfig{}, sourceOfO())
			r.createCopy()
			r.publish("a1")
			old := must(transfertest.Take(r.nc, "O", nil))
			r.publish("a2", "a3")
			newest := must(transfertest.Take(r.nc, "O", nil))
			r.request("STREAM.DELETE.O", "")
			must(old.Restore(r.nc))
			r.publish("b2")
			r.end(clean)
			r.open(t, r.dir)
			r.request("STREAM.DELETE.O", "")
			must(newest.Restore(r.nc))
			r.publish("b4")
			r.expect("1=a1 2=a2 3=a3 4=b2 5=b4")
			if m := r.stream().Copies()[0].Misses; m.Repeats+m.Missed+m.Unseen > 0 {
				t.Errorf("the source counts %+v", m)
			}
		})
	}
}

// A mirror shows no epochs to a consumer, so nothing proves which of its histories has returned.
func TestSourceCountsUnprovenRepeatsForADay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, jetstream.StreamConfig{Sources: []*jetstream.StreamSource{{Name: "M"}}})
		expectRepeats := func(want uint64) {
			t.Helper()
			if n := r.stream().Copies()[0].Repeats; n != want {
				t.Errorf("%d messages count as possible repeats, want %d", n, want)
			}
		}
		r.request("STREAM.CREATE.M", `{"name":"M","mirror":{"name":"O"}}`)
		r.createCopy()
		r.publish("a1", "a2")
		backup := must(transfertest.Take(r.nc, "M", nil))
		r.request("STREAM.DELETE.M", "")
		r.request("STREAM.CREATE.M", `{"name":"M"}`)
		r.publish("M1")
		expectRepeats(0)
		r.request("STREAM.DELETE.M", "")
		must(backup.Restore(r.nc))
		r.publish("a3")
		r.expect("1=a1 2=a2 3=M1 4=a1 5=a2 6=a3")
		for _, want := range []uint64{2, 0} {
			r.end(true)
			time.Sleep(13 * time.Hour)
			r.open(t, r.dir)
			expectRepeats(want)
		}
	})
}

func TestSourceCountsTheJobsThatAReturnedQueueRepeats(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		queue := jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}
		r := newOriginRig(t, queue, sourceOfO())
		r.publish("a1", "a2")
		backup := must(transfertest.Take(r.nc, "O", nil))
		r.createCopy()
		r.request("STREAM.DELETE.O", "")
		r.createOrigin(queue)
		r.publish("b1")
		r.request("STREAM.DELETE.O", "")
		must(backup.Restore(r.nc))
		r.publish("a3")
		r.expect("1=a1 2=a2 3=b1 4=a1 5=a2 6=a3")
		if n := r.stream().Copies()[0].Repeats; n != 2 {
			t.Errorf("%d messages count as possible repeats, want 2", n)
		}
	})
}

func TestCopyReportsAPausedConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, sourceOfO())
		r.createCopy()
		r.request("CONSUMER.PAUSE.O."+must2(r.e.Stream("O")).ConsumerInfos()[0].Name, `{"pause_until":"`+time.Now().Add(time.Minute).Format(time.RFC3339)+`"}`)
		time.Sleep(10 * time.Second)
		r.expectError(10045, "paused")
		time.Sleep(time.Minute)
		r.expectError(0, "")
	})
}

func TestIdleCopyAcrossDomainLooksActive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "$JS.far.API", jetstream.StreamConfig{})
		o.respond("CREATE.FAR", &api.ConsumerInfo{Config: &api.ConsumerConfig{Heartbeat: 30 * time.Second}})
		o.deliver(1, 1, "x")
		for _, fresh := range []bool{true, false} {
			time.Sleep(25 * time.Second)
			if active := o.stream().Copies()[0].Active; active < time.Second != fresh {
				t.Fatalf("last active %v ago, want fresh: %v", active, fresh)
			}
		}
	})
}

// An edge with a clone of another edge's store does not take that edge's consumer while it is in use.
func TestCloneLeavesTheConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{Retention: jetstream.InterestPolicy}, jetstream.StreamConfig{})
		ask := func(edge, inbox string, want *api.Error) {
			t.Helper()
			cfg := origin.LinkConsumer("JS_SRC_x", nil, 0)
			cfg.DeliverSubject, cfg.Metadata = inbox, map[string]string{broker.OriginKey: "_PR_." + edge + ".CONSUMER.CREATE.O"}
			m := must(r.nc.Request("$JS.API.CONSUMER.CREATE.O", must(json.Marshal(&api.CreateConsumerRequest{Stream: "O", Config: *cfg})), time.Second))
			var res api.Response
			if json.Unmarshal(m.Data, &res) != nil || (res.Error == nil) != (want == nil) || want != nil && !want.Is(res.Error) {
				t.Fatalf("%s: %s", edge, m.Data)
			}
		}
		must(r.nc.SubscribeSync("first"))
		second := must(r.nc.SubscribeSync("second"))
		ask("A", "first", nil)
		ask("A", "second", nil)
		ask("B", "third", api.ErrConsumerNameExist)
		if err := second.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
		ask("B", "third", nil)
	})
}

// A copy that the origin has refused for that reason does not delete the other edge's consumer.
func TestRefusedCloneDeletesNoConsumer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newScriptedOrigin(t, "far", jetstream.StreamConfig{})
		o.respond("CREATE.FAR", &api.Response{Error: api.ErrConsumerNameExist})
		o.request("STREAM.DELETE.C", "")
		for m, err := nextMsg(o.api, time.Minute); err == nil; m, err = nextMsg(o.api, time.Minute) {
			if strings.Contains(m.Subject, "DELETE") {
				t.Fatal(m.Subject)
			}
		}
	})
}

func TestEmptyExternalIsTheSameSource(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newOriginRig(t, jetstream.StreamConfig{}, sourceOfO())
		r.createCopy()
		r.publish("a1")
		r.request("STREAM.UPDATE.C", `{"name":"C","sources":[{"name":"O","external":{"api":"","deliver":""}}]}`)
		r.publish("a2")
		r.expect("1=a1 2=a2")
	})
}
