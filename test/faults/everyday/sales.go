//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// ledger has the row that each acknowledged sale must become.
type ledger struct {
	numbers atomic.Int64

	mu   sync.Mutex
	rows []string
}

func (l *ledger) acknowledged() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.rows)
}

// sell publishes one sale. No event may make an edge refuse it.
func (l *ledger) sell(js nats.JetStreamContext, shop string) error {
	number := fmt.Sprint(l.numbers.Add(1))
	if _, err := js.Publish("pos.sale", []byte(number), nats.MsgId(number), nats.AckWait(rig.Patience)); err != nil {
		return fmt.Errorf("a sale in %s: %w", shop, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rows = append(l.rows, number+" "+shop+" "+shop+".pos.sale")
	return nil
}

// till sells until it is cancelled.
type till struct {
	js     nats.JetStreamContext
	cancel func()
	ended  chan error
}

const betweenSales = 20 * time.Millisecond

func (c *chain) startTill(m *machine) {
	nc, err := nats.Connect(m.addr, nats.Timeout(rig.StartTimeout), nats.NoReconnect())
	c.must(err)
	js, err := nc.JetStream()
	c.must(err)
	ctx, cancel := context.WithCancel(c.ctx)
	t := &till{js, cancel, make(chan error, 1)}
	m.till = t
	go func() {
		defer nc.Close()
		var err error
		for err == nil && rig.Pause(ctx, betweenSales) == nil {
			err = c.sales.sell(js, m.shop)
		}
		t.ended <- err
	}()
}

func (m *machine) stopTill() error {
	t := m.till
	if t == nil {
		return nil
	}
	m.till = nil
	t.cancel()
	return <-t.ended
}

// awaitRows waits for the rows of the sales so far, and returns the number of all rows.
func (c *chain) awaitRows() (n int) {
	want := c.sales.acknowledged()
	c.must(rig.Retry(c.ctx, func(context.Context) error {
		out, err := c.server.SQL(database, "SELECT concat_ws(' ', data, edge, subject) FROM sales")
		rows := map[string][]string{} // by the sale's number
		n = 0
		for row := range strings.Lines(out) {
			number, _, _ := strings.Cut(row, " ")
			rows[number] = append(rows[number], strings.TrimSpace(row))
			n++
		}
		for _, row := range want {
			if number, _, _ := strings.Cut(row, " "); !slices.Equal(rows[number], []string{row}) {
				return errors.Join(err, fmt.Errorf("the sale %q has the rows %q", row, rows[number]))
			}
		}
		return err
	}))
	return n
}

// verify lets each till sell once more, and waits for all rows and for the checks.
func (c *chain) verify() {
	checked := []*machine{c.hub}
	for _, m := range c.computers {
		if m.till != nil {
			c.must(c.sales.sell(m.till.js, m.shop))
			checked = append(checked, m)
		}
	}
	c.awaitRows()
	for _, m := range checked {
		c.await(m, " is well", "status", "--check")
	}
}

// closeTills checks that the table has nothing else.
func (c *chain) closeTills() {
	for _, m := range c.computers {
		c.must(m.stopTill())
	}
	rows, sales := c.awaitRows(), len(c.sales.acknowledged())
	if rows != sales {
		c.must(fmt.Errorf("%d sales have %d rows", sales, rows))
	}
	fmt.Printf("everyday: each of %d sales is one row under its shop\n", sales)
}
