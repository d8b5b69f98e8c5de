//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/invite"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

const database = "chain"

type event struct {
	name   string
	happen func(*chain)
}

// chain is the company. As in a test, a method that fails ends the story.
type chain struct {
	ctx      context.Context
	err      error
	dir      string
	programs rig.Programs
	server   *pgtest.Server

	hub       *machine
	link      string // the hub's address for edges
	computers map[string]*machine
	file      string // the fleet file
	sales     ledger
}

// machine is the hub, or a shop's computer.
type machine struct {
	*rig.Process
	program, conf, store, addr string

	shop string // empty for the hub
	till *till  // nil unless it sells
}

func play(ctx context.Context, dir string, p rig.Programs) error {
	server, err := pgtest.New()
	if err != nil {
		return err
	}
	defer server.Close()
	c := &chain{ctx: ctx, dir: dir, programs: p, server: server, hub: &machine{program: p.Hub}, computers: map[string]*machine{}}
	defer c.close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.must(server.CreateDatabase(database))
		c.hub.addr, c.link = c.address(rig.FreePort), c.address(rig.FreeUDPPort)
		c.configureHub("hub", c.link, c.link)
		c.start(c.hub)
		for _, e := range events {
			fmt.Println("everyday:", e.name)
			e.happen(c)
			c.verify()
		}
		c.closeTills()
	}()
	<-done
	return c.err
}

func (c *chain) close() {
	c.computers[""] = c.hub
	for _, m := range c.computers {
		_ = m.stopTill() // one that still runs follows another error
		if m.Process != nil {
			m.Kill()
		}
	}
}

func (c *chain) must(err error) {
	if c.err = err; err != nil {
		runtime.Goexit()
	}
}

func contains(text, part string) error {
	if !strings.Contains(text, part) {
		return fmt.Errorf("%q is missing in:\n%s", part, text)
	}
	return nil
}

func (c *chain) want(text, part string) { c.must(contains(text, part)) }

func (c *chain) path(name string) string { return filepath.Join(c.dir, name) }

func (c *chain) write(name, text string) string {
	path, err := rig.WriteFile(c.dir, name, text)
	c.must(err)
	return path
}

func (c *chain) address(free func() (int, error)) string {
	port, err := free()
	c.must(err)
	return rig.Addr(port)
}

func (c *chain) configureHub(store, listen string, advertise ...string) {
	c.hub.store = c.path(store)
	c.hub.conf = c.write("hub.conf", fmt.Sprintf(`listen: %q
jetstream { store_dir: %q }
edges { listen: %q, advertise: %s }
sinks: [{ stream: SALES, postgres: %q, table: sales }]
`, c.hub.addr, c.hub.store, listen, invite.Literal(advertise), c.server.URL(database)))
}

func (c *chain) computer(name, shop string) *machine {
	m := &machine{program: c.programs.Edge, store: c.path(name), addr: c.address(rig.FreePort), shop: shop}
	m.conf = c.write(name+".conf", fmt.Sprintf("listen: %q\njetstream { store_dir: %q }\n", m.addr, m.store))
	c.computers[name] = m
	return m
}

func (c *chain) try(m *machine, args ...string) (string, error) {
	return rig.Output(c.ctx, m.program, append(args, "-c", m.conf)...)
}

func (c *chain) run(m *machine, args ...string) string {
	out, err := c.try(m, args...)
	if err != nil {
		c.must(fmt.Errorf("%w\n%s", err, out))
	}
	return out
}

// await repeats a command until its output has a text.
func (c *chain) await(m *machine, text string, args ...string) {
	c.must(rig.Retry(c.ctx, func(context.Context) error {
		out, err := c.try(m, args...)
		return cmp.Or(contains(out, text), err)
	}))
}

// awaitHandover waits until the hub has saved that a shop's counts have passed to its new computer. An earlier
// backup still has the old computer, so its restore would ask for that computer's messages.
func (c *chain) awaitHandover(shop string) {
	nc, err := nats.Connect(c.hub.addr, nats.Timeout(rig.StartTimeout))
	c.must(err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	c.must(err)
	c.must(rig.Retry(c.ctx, func(ctx context.Context) error {
		bucket, err := js.KeyValue(ctx, api.EdgesBucket)
		if err != nil {
			return err
		}
		keys, err := bucket.Keys(ctx)
		keys = slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, shop) })
		if err != nil || len(keys) != 1 {
			return cmp.Or(err, fmt.Errorf("%s has the records %q", shop, keys))
		}
		record, err := bucket.Get(ctx, keys[0])
		if err != nil {
			return err
		}
		return contains(string(record.Value()), `"replaced":`)
	}))
}

// token runs a command of the hub that prints an invitation.
func (c *chain) token(args ...string) string {
	_, token, _ := strings.Cut(strings.TrimSpace(c.run(c.hub, args...)), " join ")
	return token
}

// open invites a computer's shop with these flags, and starts it.
func (c *chain) open(m *machine, flags ...string) {
	c.run(m, "join", c.token(append([]string{"invite", m.shop}, flags...)...))
	c.start(m)
}

func (c *chain) start(m *machine) {
	var err error
	m.Process, err = rig.Start(filepath.Base(m.store), m.store+".log", m.program, "-c", m.conf)
	c.must(err)
	c.must(rig.WaitReady(m.Process, m.addr, rig.StartTimeout))
	c.await(m, "", "status")
	if m.shop != "" {
		c.startTill(m)
	}
}

func (c *chain) stop(m *machine) {
	c.must(m.stopTill())
	c.must(m.Stop(rig.StopTimeout))
}

// retire switches a computer off once nothing waits there.
func (c *chain) retire(m *machine) {
	c.must(m.stopTill())
	c.awaitRows()
	c.stop(m)
}
