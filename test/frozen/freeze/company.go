//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
	"petiole/test/frozen"
)

// company fills the stores. Each is stopped cleanly once, so it has checkpoints, and is killed in the end, so it has a log.
type company struct {
	frozen.Company
	release  int
	postgres *pgtest.Server // nil without a sink
}

func (c *company) fill(ctx context.Context) (err error) {
	c.Views, c.Backups = map[string]rig.View{}, map[string]rig.View{}
	c.Imports, c.MQTT, c.Counts = c.release >= sincePlans, c.release >= sincePlans, c.release >= sinceIncrease
	if c.release >= sinceRules {
		if c.postgres, err = pgtest.New(); err != nil {
			return err
		}
		defer c.postgres.Close()
		c.Postgres = c.postgres.URL(frozen.Database)
		err = c.postgres.CreateDatabase(frozen.Database)
	}
	if err := errors.Join(err, c.chooseAddrs()); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		c.openHub, c.openEdge, c.trade, c.deliver, c.backUp, c.trade, c.deliver, c.killHubs, c.trade, c.recount, c.killEdge, c.fillCluster,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *company) openHub(ctx context.Context) error {
	if err := errors.Join(c.configureHub(), c.Start(ctx, frozen.Hub)); err != nil {
		return err
	}
	if err := errors.Join(c.furnish(ctx, frozen.Hub, 1), c.createBucket(ctx, frozen.Hub, "PRICES")); err != nil || c.release < sinceSites {
		return err
	}
	edges := fmt.Sprintf("edges { listen: %q }", c.Addrs["office link"])
	if err := errors.Join(c.configure(frozen.Office, edges), c.Start(ctx, frozen.Office)); err != nil {
		return err
	}
	return c.join(ctx, frozen.Hub, frozen.Office, "--origin")
}

func (c *company) openEdge(ctx context.Context) error {
	if err := c.linkEdge(ctx); err != nil {
		return err
	}
	if err := c.Start(ctx, frozen.Edge); err != nil {
		return err
	}
	if err := errors.Join(c.furnish(ctx, frozen.Edge, 1), c.createBucket(ctx, frozen.Edge, "STOCK")); err != nil {
		return err
	}
	switch {
	case c.release < sinceInvitations:
		return c.create(ctx, frozen.Edge, jetstream.StreamConfig{Name: "POS", Subjects: []string{"pos.>"}})
	case c.release >= sinceDefaults:
		return errors.Join(c.addRing(ctx), rig.AwaitMatch(ctx, frozen.Recount, c.at(frozen.Edge), "status"))
	case c.release >= sinceRules: // the plan has changed since the join
		return rig.AwaitMatch(ctx, frozen.Meters, c.at(frozen.Edge), "status")
	}
	return nil
}

func (c *company) at(machine string) func(context.Context, ...string) (string, error) {
	return func(ctx context.Context, args ...string) (string, error) { return c.Run(ctx, machine, args...) }
}

func (c *company) create(ctx context.Context, machine string, cfg jetstream.StreamConfig) error {
	cfg.Description = rig.ByClient
	return rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
		_, err := js.CreateOrUpdateStream(ctx, cfg)
		return err
	})
}

func (c *company) createBucket(ctx context.Context, machine, name string) error {
	return rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
		kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name})
		if err == nil {
			_, err = kv.PutString(ctx, "tea", "3")
		}
		return err
	})
}

// furnish adds the kinds of stream that have had a store format of their own.
func (c *company) furnish(ctx context.Context, machine string, replicas int) error {
	if err := rig.Furnish(ctx, c.URL(machine), replicas); err != nil || c.release < sincePlans {
		return err
	}
	count := &nats.Msg{Subject: "count", Header: nats.Header{"Nats-Incr": {"+7"}}}
	err := errors.Join(
		c.create(ctx, machine, jetstream.StreamConfig{Name: "MIRROR", Replicas: replicas, Mirror: &jetstream.StreamSource{Name: "KV_CFG"}}),
		c.create(ctx, machine, jetstream.StreamConfig{Name: "COUNT", Replicas: replicas, Subjects: []string{"count"}, AllowMsgCounter: true}),
		c.create(ctx, machine, jetstream.StreamConfig{Name: "PACKED", Replicas: replicas, Subjects: []string{"packed"}, Compression: jetstream.S2Compression}),
		c.send(ctx, machine, count),
	)
	for i := 0; i < 20 && err == nil; i++ {
		err = c.Publish(ctx, machine, "packed", strings.Repeat(frozen.Sale(i), 40))
	}
	return err
}

func (c *company) send(ctx context.Context, machine string, m *nats.Msg) error {
	return rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
		_, err := js.PublishMsg(ctx, m)
		return err
	})
}

// tryRules stores what each version of the replay rules has applied in its own way. A release may refuse some of it.
func (c *company) tryRules(ctx context.Context, machine string, replicas int) error {
	full := jetstream.StreamConfig{Name: "FULL", Subjects: []string{"full"}, Discard: jetstream.DiscardNew, MaxBytes: 400}
	wild := jetstream.StreamConfig{Name: "WILD", Subjects: []string{"wild.>"}}
	roll := jetstream.StreamConfig{Name: "ROLL", Subjects: []string{"roll.>"}, AllowRollup: true}
	idle := jetstream.StreamConfig{Name: "IDLE", Subjects: []string{"idle"}, Retention: jetstream.InterestPolicy, MaxMsgs: 2}
	var errs []error
	create := func(cfg jetstream.StreamConfig) {
		cfg.Replicas = replicas
		errs = append(errs, c.create(ctx, machine, cfg))
	}
	send := func(subject string, header nats.Header) {
		err := c.send(ctx, machine, &nats.Msg{Subject: subject, Header: header, Data: []byte(strings.Repeat("x", 50))})
		if _, refused := errors.AsType[*jetstream.APIError](err); !refused {
			errs = append(errs, err)
		}
	}
	for _, cfg := range []jetstream.StreamConfig{full, wild, roll, idle} {
		create(cfg)
	}
	for range 8 {
		send("full", nil)
		send("idle", nil)
	}
	if c.release >= sinceInvitations { // the first release stores no wildcards
		for _, last := range []string{"b", "*", "*"} {
			send("wild."+last, nil)
			send("roll."+last, nil)
		}
		send("roll.*", nats.Header{jetstream.MsgRollup: {jetstream.MsgRollupSubject}})
	}
	wild.MaxMsgsPerSubject = 1
	create(wild)
	return errors.Join(errs...)
}

// addRing gives the edge a stream of its own that keeps two messages. It has no view, because it shrinks as it is sent.
func (c *company) addRing(ctx context.Context) error {
	return rig.WithJetStream(c.URL(frozen.Edge), func(js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: frozen.Ring, Subjects: []string{"ring"}, MaxMsgs: 2})
		return err
	})
}

// recount leaves messages in the edge's log that only the sixth rules keep: one with an old ID, and a ring's excess.
func (c *company) recount(ctx context.Context) error {
	if c.release < sinceDefaults {
		return nil
	}
	c.Recounted = []string{"tea", "pie"}
	sale := func(payload string) error {
		return c.send(ctx, frozen.Edge, &nats.Msg{Subject: "recount", Header: nats.Header{jetstream.MsgIDHeader: {"1"}}, Data: []byte(payload)})
	}
	errs := []error{sale("tea")}
	retry.Sleep(ctx, api.DefaultDuplicates+time.Second)
	errs = append(errs, sale("pie"))
	for n := range 5 {
		c.Ringed = append(c.Ringed, strconv.Itoa(n))
		errs = append(errs, c.Publish(ctx, frozen.Edge, "ring", strconv.Itoa(n)))
	}
	return errors.Join(errs...)
}

// trade lets the edge acknowledge sales and readings.
func (c *company) trade(ctx context.Context) error {
	var errs []error
	for range 20 {
		errs = append(errs, c.Sell(ctx))
	}
	if c.release >= sinceRules {
		temp := c.Sales
		c.Temps = append(c.Temps, temp)
		errs = append(errs,
			c.Publish(ctx, frozen.Edge, "temp.oven", strconv.Itoa(temp)),
			c.Publish(ctx, frozen.Edge, "temp.oven", strconv.Itoa(temp+1)), // within the deadband
			c.Meter(ctx), c.Meter(ctx),
		)
	}
	return errors.Join(errs...)
}

// deliver waits until all that the edge has acknowledged has arrived everywhere.
func (c *company) deliver(ctx context.Context) error {
	hubs := []string{frozen.Hub}
	if c.release >= sinceSites {
		hubs = append(hubs, frozen.Office)
	}
	for _, hub := range hubs {
		if _, err := c.Payloads(ctx, hub, frozen.Sales, frozen.Has(frozen.Sale(c.Sales))); err != nil {
			return err
		}
	}
	if _, err := c.Payloads(ctx, frozen.Hub, "KV_STOCK", frozen.Has("3")); err != nil || !c.Imports {
		return err
	}
	if _, err := c.Payloads(ctx, frozen.Edge, "KV_PRICES", frozen.Has("3")); err != nil || c.postgres == nil {
		return err
	}
	_, temps := c.Payloads(ctx, frozen.Hub, frozen.Temps, frozen.Has(strconv.Itoa(c.Sales)))
	_, meters := c.Metered(ctx)
	count := func(context.Context, ...string) (string, error) {
		return c.postgres.SQL(frozen.Database, "SELECT count(*) FROM sales")
	}
	return errors.Join(temps, meters, rig.AwaitMatch(ctx, fmt.Sprintf(`^%d\b`, c.Sales), count))
}

// look returns the view of a machine's streams. It leaves out those that the program fills and empties by itself.
func (c *company) look(ctx context.Context, machine string) (rig.View, error) {
	var streams []string
	err := rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
		arrived := []string{frozen.Sales, frozen.Temps, frozen.Meters, "KV_STOCK", "KV_PRICES"}
		list := js.ListStreams(ctx)
		for info := range list.Info() {
			if cfg := &info.Config; cfg.Description == rig.ByClient || slices.Contains(arrived, cfg.Name) {
				streams = append(streams, cfg.Name)
			}
		}
		return list.Err()
	})
	if err != nil {
		return nil, err
	}
	return rig.Look(ctx, c.URL(machine), streams...)
}

func (c *company) backUp(ctx context.Context) (err error) {
	for _, machine := range []string{frozen.Edge, frozen.Hub} {
		if c.Backups[machine], err = c.look(ctx, machine); err != nil {
			return err
		}
		if err := c.Stop(machine); err != nil {
			return err
		}
		if _, err := c.Run(ctx, machine, "storage", "backup", machine+".backup"); err != nil {
			return err
		}
	}
	return errors.Join(c.Start(ctx, frozen.Hub), c.Start(ctx, frozen.Edge))
}

// kill records a machine's view, and kills it.
func (c *company) kill(ctx context.Context, machine string) (err error) {
	c.Views[machine], err = c.look(ctx, machine)
	c.Kill(machine)
	return err
}

func (c *company) killHubs(ctx context.Context) error {
	if err := errors.Join(c.tryRules(ctx, frozen.Hub, 1), c.kill(ctx, frozen.Hub)); err != nil || c.postgres == nil {
		return err
	}
	if c.release >= sinceSites {
		if err := c.kill(ctx, frozen.Office); err != nil {
			return err
		}
	}
	if c.release >= sinceRemember {
		c.Voided = []int{3}
		if _, err := c.postgres.SQL(frozen.Database, "SET petiole.reason = 'void'; DELETE FROM sales WHERE data->>'n' = '3'"); err != nil {
			return err
		}
	}
	dump, err := c.postgres.Run("", "pg_dump", frozen.Database)
	return errors.Join(err, c.write(frozen.DumpFile, dump))
}

func (c *company) killEdge(ctx context.Context) error {
	if c.MQTT {
		if err := c.useMQTT(); err != nil {
			return fmt.Errorf("MQTT: %w", err)
		}
	}
	return errors.Join(c.tryRules(ctx, frozen.Edge, 1), c.kill(ctx, frozen.Edge))
}

func (c *company) useMQTT() error {
	press, err := c.Connect("press")
	if err != nil {
		return err
	}
	_, err = press.Ask(frozen.Subscribe(frozen.Queued.Topic), packet.Suback)
	if err := errors.Join(err, press.Close()); err != nil {
		return err
	}
	panel, err := c.Connect("panel")
	if err != nil {
		return err
	}
	defer panel.Close()
	_, queued := panel.Ask(frozen.Queued.Encode(packet.V5), packet.Puback)
	_, retained := panel.Ask(frozen.Retained.Encode(packet.V5), packet.Puback)
	return errors.Join(queued, retained)
}

func (c *company) fillCluster(ctx context.Context) error {
	if c.release < sinceInvitations {
		return nil
	}
	first, replicas := frozen.Nodes[0], len(frozen.Nodes)
	for _, node := range frozen.Nodes {
		if err := errors.Join(c.configureNode(node), c.Start(ctx, node)); err != nil {
			return err
		}
	}
	ready := func() error {
		return rig.Retry(ctx, func(ctx context.Context) error {
			return c.create(ctx, first, jetstream.StreamConfig{Name: "READY", Replicas: replicas})
		})
	}
	for _, step := range []func() error{
		ready,
		func() error { return c.furnish(ctx, first, replicas) },
		func() error { return errors.Join(c.Stop(first), c.Start(ctx, first)) },
		ready,
		func() error { return c.Verify(ctx) },
		func() error { return c.tryRules(ctx, first, replicas) },
		func() error { return c.kill(ctx, first) },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("the cluster: %w", err)
		}
	}
	c.Close()
	return nil
}
