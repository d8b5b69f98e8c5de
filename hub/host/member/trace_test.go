package member_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// traceOf publishes a message with tracing enabled. It returns one line for each server's trace
// report, in the order of the hops.
func traceOf(nc *nats.Conn, subj string, only bool) (lines []string) {
	docs := must(nc.SubscribeSync(nats.NewInbox()))
	rest(time.Second)
	nc.PublishMsg(&nats.Msg{Subject: subj, Header: nats.Header{"Nats-Trace-Dest": {docs.Subject}, "Nats-Trace-Only": {fmt.Sprint(only)}}})
	for m, err := docs.NextMsg(time.Second); err == nil; m, err = docs.NextMsg(time.Second) {
		var doc struct {
			Server  struct{ Name string }
			Request struct{ Header nats.Header }
			Hops    int
			Events  []struct {
				Type, Name, Hop, Stream string
				Kind                    int
			}
		}
		must(0, json.Unmarshal(m.Data, &doc))
		line := fmt.Sprintf("[%s] %s, %d hops:", doc.Request.Header.Get("Nats-Trace-Hop"), doc.Server.Name, doc.Hops)
		for _, e := range doc.Events {
			line += fmt.Sprintf(" %s/%d/%s%s/%s", e.Type, e.Kind, e.Name, e.Stream, e.Hop)
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return lines
}

func TestTraceFollowsRoutes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, nodetest.Options{Net: simnet.New()})
		js := must(c.Connect(0).JetStream())
		must(js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"x"}}))
		there := c.Leader("S")
		here := (there + 1) % 3
		sub, nc := must(c.Connect(there, nats.Name("sub")).SubscribeSync("x")), c.Connect(here, nats.Name("pub"))
		want := []string{
			fmt.Sprintf("[1] n%d, 0 hops: in/1/n%d/ eg/0/sub/ js/0/S/", there, here),
			fmt.Sprintf("[] n%d, 1 hops: in/0/pub/ eg/1/n%d/1", here, there),
		}
		for delivered, only := range []bool{true, false} {
			if got := traceOf(nc, "x", only); !slices.Equal(got, want) {
				t.Errorf("only = %v: got %q, want %q", only, got, want)
			}
			got, _, _ := sub.Pending()
			if stored := must(js.StreamInfo("S")).State.Msgs; got != delivered || stored != uint64(delivered) {
				t.Errorf("only = %v: %d delivered and %d stored", only, got, stored)
			}
		}
	})
}

func TestTraceFollowsGateways(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s := twoClusters(t, func(*nodetest.Config) {})
		for i := range s.Nodes {
			must(s.Connect(i, nats.Name("sub")).SubscribeSync("x"))
		}
		got := traceOf(n.Connect(0, nats.Name("pub")), "x", true)
		via := func(entry, next string) []string {
			return []string{
				fmt.Sprintf("[1.1] %s, 0 hops: in/1/%s/ eg/0/sub/", next, entry),
				fmt.Sprintf("[1] %s, 1 hops: in/2/n0/ eg/0/sub/ eg/1/%s/1.1", entry, next),
				fmt.Sprintf("[] n0, 1 hops: in/0/pub/ eg/2/%s/1", entry),
			}
		}
		if !slices.Equal(got, via("s0", "s1")) && !slices.Equal(got, via("s1", "s0")) {
			t.Errorf("got %q, want %q", got, via("s0", "s1"))
		}
	})
}

func TestLatencyNamesRemoteResponder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s := twoClusters(t, func(c *nodetest.Config) {
			c.Broker.Users = []broker.User{{Name: "a", Password: "p", Account: "A"}, {Name: "b", Password: "p", Account: "B"}}
			c.Broker.Accounts = []broker.AccountOptions{
				{Name: "A", Exports: []accounts.Export{{Subject: "q.*", Service: true, Latency: accounts.Latency{Subject: "took", Sampling: 100}}}},
				{Name: "B", Imports: []accounts.Import{{Account: "A", Subject: "q.*", Service: true}}},
			}
		})
		reports, caller := must(n.Connect(0, nats.UserInfo("a", "p")).SubscribeSync("took")), n.Connect(0, nats.UserInfo("b", "p"))
		for _, at := range slices.Concat(n.Nodes, s.Nodes) {
			nc := must(nats.Connect("", nats.InProcessServer(at.Broker), nats.UserInfo("a", "p"), nats.Name("service")))
			defer nc.Close()
			must(nc.Subscribe("q."+at.Name, func(m *nats.Msg) { m.Respond([]byte("!")) }))
			rest(time.Second)
			must(caller.Request("q."+at.Name, nil, time.Second))
			var doc struct {
				Responder struct{ Acc, Name, User, Server string }
			}
			must(0, json.Unmarshal(must(reports.NextMsg(time.Second)).Data, &doc))
			if got, want := fmt.Sprint(doc.Responder), "{A service a "+at.Name+"}"; got != want {
				t.Errorf("the responder is %s, want %s", got, want)
			}
		}
	})
}
