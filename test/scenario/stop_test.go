package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

// afterLink returns an edge that calls fn whenever its link has closed.
func afterLink(fn func() error) node.Program {
	p := uplink.Edge()
	hooks := p.Hooks
	p.Hooks = func(n *node.Node) node.Hooks {
		h := hooks(n)
		start := h.StartLink
		h.StartLink = func() (*node.Link, error) {
			link, err := start()
			if link != nil {
				closeLink := link.Close
				link.Close = func(ctx context.Context) error { return errors.Join(closeLink(ctx), fn()) }
			}
			return link, err
		}
		return h
	}
	return p
}

// A stopping edge serves clients for longer than its link. It acknowledges nothing then, but stores core publishes.
// What a memory stream takes then is lost, and counted.
func TestStopCountsTheLastMessages(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub, edge := s.Hubs("", "hub")[0], s.Edge("", "shop")
		token, err := hub.Invite("shop", registry.Rights{Exports: []plan.Export{{Stream: "M", To: "T"}}})
		s.Must("invite", err)
		s.Must("join", edge.Join(token))
		awaitLedger := func(stored, lost uint64) {
			s.Await("the ledger", func() error {
				r, err := hub.Edges()
				if err != nil || len(r.Edges) == 0 || len(r.Edges[0].Exports) == 0 {
					return errors.Join(err, errors.New("no export"))
				}
				if l := r.Edges[0].Exports[0].Ledger; l == nil || l.Stored != stored || l.Lost[fleet.Deleted].Msgs != lost {
					return fmt.Errorf("got %+v, want %d stored and %d lost", l, stored, lost)
				}
				return nil
			})
		}
		awaitLedger(0, 0)

		var nc *nats.Conn
		var js nats.JetStreamContext
		publish := func() error {
			_, err := js.Publish("M", nil)
			return err
		}
		edge.Stop()
		edge.SetProgram(afterLink(func() error {
			if _, err := nc.Request("M", nil, 100*time.Millisecond); !errors.Is(err, nats.ErrTimeout) {
				s.T.Errorf("a publish after the link got %v, want no response", err)
			}
			return errors.Join(nc.Publish("M", nil), nc.Flush())
		}))
		edge.Start()
		nc = s.Connect(edge)
		js, err = nc.JetStream()
		s.Must("connect", err)
		_, err = js.AddStream(&nats.StreamConfig{Name: "M", Storage: nats.MemoryStorage})
		s.Must("create the stream", err)
		s.Must("publish", publish())
		awaitLedger(1, 0)

		edge.Stop()
		edge.SetProgram(uplink.Edge())
		edge.Start()
		awaitLedger(1, 1)
	})
}

// The till sells until the edge is gone, and that edge never starts again.
func TestStopDeliversWhatItHasAcknowledged(t *testing.T) {
	for name, c := range map[string]struct {
		rule, jetStream string
		batch, source   bool
	}{
		"plain":          {},
		"deferred syncs": {jetStream: `sync_interval: "1m"`},
		"a rule":         {rule: "changes"},
		"batches":        {batch: true},
		"a source":       {source: true},
	} {
		t.Run(name, func(t *testing.T) {
			rights := plantExport("SALES", c.rule)
			if c.source {
				rights.Exports = []plan.Export{{Stream: "ALL", To: "SALES"}}
			}
			runGuardedPlant(t, "", rights, func(p *guardedPlant) {
				p.edge.Configure("mqtt { host: 0.0.0.0, port: 1883 }", c.jetStream)
				p.reboot(0)
				nc := p.Connect(p.edge)
				if c.batch || c.source {
					_, err := nc.Request("$JS.API.STREAM.CREATE.POS", []byte(`{"name":"POS","subjects":["plant.>"],"allow_atomic":true}`), time.Second)
					p.Must("create a stream", err)
				}
				if c.source {
					_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "ALL", Sources: []*nats.StreamSource{{Name: "POS"}}})
					p.Must("create its copy", err)
				}
				conn, err := p.edge.Dial(1883)
				p.Must("dial", err)
				mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "scale", Will: &mqtttest.Message{Topic: "plant/scale", Payload: "0"}})
				p.Net.Slow("plant", "hub", 40*time.Millisecond)
				p.awaitDelivery()
				sold := make(chan int)
				go func() {
					n := 0
					for ; n < 1000; n++ {
						m := &nats.Msg{Subject: "plant.sale", Data: []byte(strconv.Itoa(n))}
						if c.batch {
							m.Header = nats.Header{"Nats-Batch-Id": {string(m.Data)}, "Nats-Batch-Sequence": {"1"}, "Nats-Batch-Commit": {"1"}}
						}
						if _, err := p.sensor.PublishMsg(m); err != nil {
							break
						}
						time.Sleep(5 * time.Millisecond)
					}
					sold <- n
				}()
				time.Sleep(130 * time.Millisecond)
				p.edge.Stop()
				if n, got := <-sold, len(p.messages("SALES")); n == 0 || got != n+1 {
					p.T.Errorf("the hub has %d messages, want %d sales and a will", got, n)
				}
			})
		})
	}
}

func TestStopDoesNotWaitForAnAbsentHub(t *testing.T) {
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		p.awaitDelivery()
		p.hub.Stop()
		p.measure(3, "1", time.Second)
		began := time.Now()
		p.edge.Stop()
		if took := time.Since(began); took > 100*time.Millisecond {
			p.T.Errorf("the stop took %v", took)
		}
	})
}
