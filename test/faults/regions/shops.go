//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

const database = "company"

// company is the case "shops".
type company struct {
	north, south *rig.Region
	edge         string // the program
	rounds       int
	postgres     *pgtest.Server
	sellers      publishers
	office       *nats.Conn // the durable consumer's client

	mu       sync.Mutex
	consumed map[string]int // how often the consumer has got each sale
}

func runShops(ctx context.Context, dir string, p rig.Programs, rounds int) error {
	postgres, err := pgtest.New()
	if err != nil {
		return err
	}
	defer postgres.Close()
	return withRegions(dir, p.Hub, func(north, south *rig.Region) error {
		c := &company{north: north, south: south, edge: p.Edge, rounds: rounds, postgres: postgres, consumed: map[string]int{}}
		defer func() { c.office.Close() }()
		for _, step := range []func(context.Context) error{c.start, c.consume, c.sell, c.move, c.checkRows, c.checkConsumer, c.checkShops, c.checkHubs} {
			if err := step(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *company) shops() []*rig.Site { return slices.Concat(c.north.Shops, c.south.Shops) }

func (c *company) start(ctx context.Context) error {
	sinks := fmt.Sprintf("sinks: [{ stream: %s, postgres: %q, table: sales }]", stream, c.postgres.URL(database))
	if err := errors.Join(c.postgres.CreateDatabase(database), c.north.StartHubs(sinks), c.south.StartHubs(sinks)); err != nil {
		return err
	}
	err := errors.Join(createSales(ctx, c.south), c.north.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES", Replicas: 3})
		return err
	}))
	for name, r := range map[string]*rig.Region{"oslo": c.north, "riga": c.north, "rome": c.south, "nice": c.south} {
		if err == nil { // a protected import would be held, and fail the check, if a move passed for a restore
			_, err = r.OpenShop(ctx, c.edge, name, "--export", "pos.>="+stream, "--import", "KV_PRICES", "--protect")
		}
	}
	if err != nil {
		return err
	}
	return c.reprice(ctx, "2.00")
}

func (c *company) reprice(ctx context.Context, price string) error {
	return errors.Join(c.south.SetPrice(ctx, price), c.north.AwaitPrice(ctx, price), c.south.AwaitPrice(ctx, price))
}

func (c *company) consume(ctx context.Context) (err error) {
	if c.office, err = nats.Connect(c.north.Nodes[1].URL(), nats.Timeout(rig.StartTimeout), nats.NoReconnect()); err != nil {
		return err
	}
	js, err := jetstream.New(c.office)
	if err != nil {
		return err
	}
	billing, err := js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "billing"})
	if err != nil {
		return err
	}
	_, err = billing.Consume(func(m jetstream.Msg) {
		_ = m.Ack() // the message then comes again
		c.mu.Lock()
		defer c.mu.Unlock()
		c.consumed[string(m.Data())]++
	})
	return err
}

func (c *company) sell(ctx context.Context) (err error) {
	if c.sellers, err = startClients(ctx, c.north, c.south); err != nil {
		return err
	}
	for _, s := range c.shops() {
		till, err := startPublisher(ctx, filepath.Base(s.Dir), s.EdgeURL(), "pos.sale")
		if err != nil {
			return err
		}
		c.sellers = append(c.sellers, till)
	}
	return c.sellers.advance(ctx)
}

func (c *company) move(ctx context.Context) error {
	for i, to := range slices.Repeat([]*rig.Region{c.south, c.north}, c.rounds) {
		if err := errors.Join(to.Take(ctx, stream), to.Take(ctx, "KV_PRICES")); err != nil {
			return err
		}
		if err := errors.Join(c.reprice(ctx, fmt.Sprint(i)), c.sellers.advance(ctx), c.awaitRows(ctx, c.sold())); err != nil {
			return fmt.Errorf("in %s: %w", to.Name, err)
		}
	}
	pause, err := c.sellers.stop(ctx)
	fmt.Printf("regions: %d sales during %d moves; the longest pause of a publisher is %v\n", len(c.sold()), 2*c.rounds, pause)
	return err
}

// sold returns each sale with the name of its shop. That is empty for a client of the hub.
func (c *company) sold() map[string]string {
	sales := map[string]string{}
	for _, p := range c.sellers {
		for n := range p.count().sent {
			if sales[p.sale(n)] = p.name; p.name == c.north.Name || p.name == c.south.Name {
				sales[p.sale(n)] = ""
			}
		}
	}
	return sales
}

// awaitRows waits until each of the sales is one row, with its shop's name.
func (c *company) awaitRows(ctx context.Context, sales map[string]string) error {
	return rig.Retry(ctx, func(context.Context) error {
		text, err := c.postgres.SQL(database, "SELECT data::text || coalesce(edge, '') FROM sales")
		rows := map[string]int{}
		for line := range strings.Lines(text) {
			rows[strings.TrimSpace(line)]++
		}
		for _, sale := range slices.Sorted(maps.Keys(sales)) {
			if n := rows[sale+sales[sale]]; n != 1 && err == nil {
				err = fmt.Errorf("the sale %s has %d rows", sale, n)
			}
		}
		return err
	})
}

func (c *company) checkRows(ctx context.Context) error {
	sales := c.sold()
	if err := c.awaitRows(ctx, sales); err != nil {
		return err
	}
	rows, err1 := c.postgres.SQL(database, "SELECT count(*) FROM sales")
	msgs, _, err2 := rig.StreamLastAt(ctx, c.south.Nodes[0].URL(), stream)
	if err := errors.Join(err1, err2); err != nil || strings.TrimSpace(rows) != fmt.Sprint(len(sales)) || msgs != uint64(len(sales)) {
		return errors.Join(err, fmt.Errorf("%d sales have become %d messages and %s rows", len(sales), msgs, rows))
	}
	return nil
}

// checkConsumer permits the few repeats of a change of leader. A lost position would repeat hundreds.
func (c *company) checkConsumer(ctx context.Context) error {
	sales := c.sold()
	return rig.Retry(ctx, func(context.Context) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		repeats := 0
		for sale := range sales {
			if c.consumed[sale] == 0 {
				return fmt.Errorf("the consumer lacks %s, and has %d of %d sales", sale, len(c.consumed), len(sales))
			}
			repeats += c.consumed[sale] - 1
		}
		if repeats > 200*c.rounds {
			return fmt.Errorf("the consumer has got %d repeats", repeats)
		}
		fmt.Printf("regions: the consumer has all sales, with %d repeats\n", repeats)
		return nil
	})
}

// checkShops requires that each shop is well, and has noticed no failure.
func (c *company) checkShops(ctx context.Context) error {
	for _, s := range c.shops() {
		var status struct {
			Hub struct {
				Exports []struct {
					LastError string `json:"last_error"`
				}
			}
		}
		check, err1 := s.EdgeCommand(ctx, "status", "--check")
		out, err2 := s.EdgeCommand(ctx, "status", "--json")
		if err := errors.Join(err1, err2, json.Unmarshal([]byte(out), &status)); err != nil || len(status.Hub.Exports) != 1 || status.Hub.Exports[0].LastError != "" {
			return errors.Join(err, fmt.Errorf("the shop in %s reports:\n%s%s", s.Dir, check, out))
		}
	}
	return nil
}

// checkHubs requires that each node is well and lists all shops. An event of a sink would last for a day.
func (c *company) checkHubs(ctx context.Context) error {
	for _, r := range []*rig.Region{c.north, c.south} {
		for _, n := range r.Nodes {
			err := rig.Retry(ctx, func(ctx context.Context) error {
				check, err1 := rig.Output(ctx, r.Program, "status", "--check", "-c", r.Config(n))
				list, err2 := rig.Output(ctx, r.Program, "edges", "-c", r.Config(n))
				if err := errors.Join(err1, err2); err != nil || strings.Count(list, "2 in step") != 2 {
					return errors.Join(err, fmt.Errorf("%s reports:\n%s%s", n.Name, check, list))
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return c.north.Verify(ctx)
}
