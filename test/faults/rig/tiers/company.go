//go:build linux

// Package tiers runs a head office with PostgreSQL, and sites, gateways and tills below it.
package tiers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

// Stream has the sales at each hub.
const Stream = "SALES"

const database = "office"

// Company is one case's programs. As in a test, a method that fails ends the case.
type Company struct {
	Ctx    context.Context
	Office *rig.Region

	dir      string
	began    time.Time
	server   *pgtest.Server
	tills    []*till
	cleanups []func()
	err      error
}

// Play runs a case, and then ends its programs.
func Play(ctx context.Context, dir string, script func(*Company)) error {
	c := &Company{Ctx: ctx, dir: dir, began: time.Now()}
	done := make(chan struct{})
	go func() {
		defer close(done)
		script(c)
	}()
	<-done
	for _, cleanup := range slices.Backward(c.cleanups) {
		cleanup()
	}
	return c.err
}

// Must ends the case at an error, and names the lines of the case.
func (c *Company) Must(err error) {
	if err == nil {
		return
	}
	for depth := range 10 {
		if pc, file, line, _ := runtime.Caller(depth); strings.HasPrefix(runtime.FuncForPC(pc).Name(), "main.") {
			err = fmt.Errorf("%s:%d: %w", filepath.Base(file), line, err)
		}
	}
	c.err = err
	runtime.Goexit()
}

// Await repeats a condition until it holds.
func (c *Company) Await(condition func() error) {
	c.Must(rig.Retry(c.Ctx, func(context.Context) error { return condition() }))
}

// Run repeats a command at a hub's first node until it succeeds.
func (c *Company) Run(hub *rig.Region, args ...string) (out string) {
	c.Await(func() (err error) {
		if out, err = hub.Command(c.Ctx, args...); err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
	return out
}

// Shows repeats a command until its output matches a regular expression, whatever its exit code.
func (c *Company) Shows(hub *rig.Region, pattern string, args ...string) {
	c.Must(rig.AwaitMatch(c.Ctx, pattern, func(ctx context.Context, args ...string) (string, error) {
		out, err := hub.Command(ctx, args...)
		return fmt.Sprintln(out, err), nil
	}, args...))
}

// NewHub prepares up to three nodes. It starts nothing.
func (c *Company) NewHub(name, program string, nodes int) *rig.Region {
	cluster, err := rig.NewCluster(filepath.Join(c.dir, name), program)
	c.Must(err)
	c.Must(os.MkdirAll(cluster.Dir, 0o755))
	cluster.Name, cluster.Nodes = name, cluster.Nodes[:nodes]
	for _, n := range cluster.Nodes {
		n.Name = name + "-" + n.Name
	}
	hub := &rig.Region{Cluster: cluster}
	c.cleanups = append(c.cleanups, hub.Close)
	return hub
}

// StartHub starts up to three nodes.
func (c *Company) StartHub(name, program string, nodes int) *rig.Region {
	hub := c.NewHub(name, program, nodes)
	c.Must(hub.StartHubs(""))
	return hub
}

// StartOffice starts head office, which writes the sales into a table.
func (c *Company) StartOffice(program string) {
	server, err := pgtest.New()
	c.Must(err)
	c.server, c.cleanups = server, append(c.cleanups, server.Close)
	c.Must(server.CreateDatabase(database))
	c.Office = c.NewHub("office", program, 1)
	c.Must(c.Office.StartHubs(fmt.Sprintf("sinks: [{ stream: %s, postgres: %q, table: sales }]", Stream, server.URL(database))))
}

// Invite returns the token for a site that exports its sales.
func (c *Company) Invite(site *rig.Region) string {
	_, token, _ := strings.Cut(c.Run(c.Office, "invite", site.Name, "--export", Stream+"="+Stream, "--prefix", "{name}", "--origin"), " join ")
	return strings.TrimSpace(token)
}

// AddGateway starts an edge that exports its sales to a hub. flags are further flags of `hub invite`.
func (c *Company) AddGateway(hub *rig.Region, program, name string, flags ...string) *rig.Site {
	gateway, err := hub.OpenShop(c.Ctx, program, name, append(flags, "--export", "pos.>="+Stream, "--prefix", "{name}", "--origin", "--keep", "7d")...)
	c.Must(err)
	return gateway
}

// CreateSales gives a shop the stream for its own tills.
func (c *Company) CreateSales(shop *rig.Region) {
	c.Must(shop.Ask(c.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: Stream, Subjects: []string{"pos.>"}, Replicas: len(shop.Nodes), Duplicates: time.Hour})
		return err
	}))
}

// AwaitWell waits until the checks of all nodes and edges pass.
func (c *Company) AwaitWell(hubs ...*rig.Region) {
	check := func(program, store string) {
		c.Await(func() error {
			out, err := rig.Output(c.Ctx, program, "status", "--check", "-sd", store)
			if err != nil {
				return errors.Join(err, fmt.Errorf("%s: %s", store, out))
			}
			return nil
		})
	}
	for _, hub := range hubs {
		for _, n := range hub.Nodes {
			check(hub.Program, n.Store)
		}
		for _, s := range hub.Shops {
			check(s.Programs.Edge, s.EdgeStore)
		}
	}
}
