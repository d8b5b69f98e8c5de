package router_test

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
)

// ctx has no deadline, so nats.go uses its default timeouts. Time is simulated.
var ctx = context.Background()

const (
	timeout = 5 * time.Second
	delay   = time.Millisecond // the one-way network delay
)

// rig is a test cluster that runs in a synctest bubble.
type rig struct {
	*nodetest.Cluster
	net *simnet.Network
}

func run(t *testing.T, o nodetest.Options, test func(*testing.T, *rig)) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let nats.go's timers expire
		defer func() {
			if p := recover(); p != nil {
				t.Fatalf("%v\n%s", p, debug.Stack())
			}
		}()
		o.Net = simnet.New()
		o.Net.SetDelay(delay)
		test(t, &rig{nodetest.Start(t, o), o.Net})
	})
}

// js connects a client to node i. The index wraps around, so leader+1 is always a valid node other
// than the leader.
func (r *rig) js(i int, opts ...nats.Option) jetstream.JetStream {
	return must(jetstream.New(r.Connect(i%len(r.Nodes), opts...)))
}

// kill kills a node and waits until the others have noticed. A message that is sent to the node
// before they notice is lost.
func (r *rig) kill(i int) {
	r.Kill(i)
	time.Sleep(delay)
	synctest.Wait()
}

// isolate cuts a node off from the others, but not from its clients.
func (r *rig) isolate(i int) {
	for j, m := range r.Nodes {
		if j != i {
			r.net.Partition([]string{r.Nodes[i].Name}, []string{m.Name})
		}
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// equal fails the test unless got and want print the same.
func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func ask[T any](js jetstream.JetStream, op, body string) (doc T) {
	check(json.Unmarshal(must(js.Conn().Request("$JS.API."+op, []byte(body), timeout)).Data, &doc))
	return doc
}

// expect checks the error code of a request; 0 is success.
func expect(t *testing.T, js jetstream.JetStream, op, body string, code uint16) {
	t.Helper()
	var res api.Response
	m, err := js.Conn().Request("$JS.API."+op, []byte(body), timeout)
	if err == nil {
		err = json.Unmarshal(m.Data, &res)
	}
	if e := res.Error; err != nil || (e == nil) != (code == 0) || e != nil && e.ErrCode != code {
		t.Errorf("%s %s at %s: got %v, %v, want code %d", op, body, js.Conn().ConnectedServerName(), e, err, code)
	}
}

// create creates a stream whose subject is its name.
func create(js jetstream.JetStream, name string, replicas int) jetstream.Stream {
	return must(js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Replicas: replicas, AllowDirect: true}))
}

func publish(js jetstream.JetStream, subject string, n int) {
	for range n {
		must(js.Publish(ctx, subject, []byte("x"), jetstream.WithRetryAttempts(16)))
	}
}

func receive[T any](ch <-chan T, within time.Duration) T {
	select {
	case v := <-ch:
		return v
	case <-time.After(within):
		panic("nothing received within " + within.String())
	}
}

func seq(m jetstream.Msg) uint64 { return must(m.Metadata()).Sequence.Stream }
