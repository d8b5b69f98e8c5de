//go:build linux

// Command orders sends orders from stock publishers to stock MQTT clients, through real hubs and edges.
// The case "faults" accounts for each order through kills and swaps. The others measure, and need an idle machine.
//
//	go run ./cmd/orders -cases faults
//	go run ./cmd/orders -cases idle,delay,restart,bytes
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

var cases = map[string]func(*world){
	"faults":  surviveFaults,
	"idle":    measureIdle,
	"delay":   measureDelay,
	"restart": measureRestart,
	"bytes":   measureBytes,
}

// world is a case's company, and the flags.
type world struct {
	*tiers.Company
	programs rig.Programs
	receipts int
}

func main() { rig.Main("orders", run) }

func run(ctx context.Context, args []string) error {
	var w world
	var chosen []string
	c := rig.NewCommand("orders")
	c.NeedsHub, c.Timeout = true, 20*time.Minute
	c.Choice(&chosen, "cases", slices.Sorted(maps.Keys(cases)), "the cases")
	c.IntVar(&w.receipts, "receipts", 2_000_000, "receipts in the case restart")
	if err := c.Parse(args); err != nil {
		return err
	}
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		return rig.Cases("orders", chosen, func(name string) error {
			ctx, cancel := context.WithCancel(ctx) // ends the case's clients
			defer cancel()
			return tiers.Play(ctx, filepath.Join(dir, name), func(company *tiers.Company) {
				w.Company, w.programs = company, p
				cases[name](&w)
			})
		})
	})
}

// hub is a single hub with ports for MQTT, edges and HTTP.
type hub struct {
	*rig.Region
	node             *rig.Node
	mqtt, link, http string
}

func (w *world) freeAddr() string {
	port, err := rig.FreeUDPPort()
	w.Must(err)
	return rig.Addr(port)
}

func (w *world) startHub(name string) *hub {
	h := &hub{Region: w.NewHub(name, w.programs.Hub, 1), mqtt: w.freeAddr(), link: w.freeAddr(), http: w.freeAddr()}
	h.node = h.Nodes[0]
	h.node.More = fmt.Sprintf("mqtt { listen: %q }\nedges { listen: %q }\nhttp: %q", h.mqtt, h.link, h.http)
	w.Must(h.Start(h.node))
	return h
}

// apply gives a hub a fleet file with these groups.
func (w *world) apply(h *hub, groups ...string) {
	file, err := rig.WriteFile(h.Dir, "fleet.conf", "groups: [\n"+strings.Join(groups, "\n")+"\n]\n")
	w.Must(err)
	w.Run(h.Region, "fleet", "apply", file, "--yes")
}

// tokenIn returns the token in the output of `hub invite` or `hub edges replace`.
func tokenIn(out string) string {
	_, rest, _ := strings.Cut(out, " join ")
	token, _, _ := strings.Cut(rest, "\n")
	return token
}

// gateway is an edge with a login for each kind of machine. It keeps its MQTT address when its computer is swapped.
type gateway struct {
	*rig.Site
	name, mqtt string
	hub        *hub
}

// addGateway invites and starts an edge. flags are those of `hub invite`.
func (w *world) addGateway(h *hub, name string, flags ...string) *gateway {
	g := &gateway{name: name, mqtt: w.freeAddr(), hub: h}
	w.install(g, w.Run(h.Region, append([]string{"invite", name}, flags...)...))
	return g
}

// install gives a gateway an empty computer, which joins with an invitation.
func (w *world) install(g *gateway, invitation string) {
	dir, err := os.MkdirTemp(g.hub.Dir, g.name+"-")
	w.Must(err)
	g.Site = &rig.Site{Dir: dir, Programs: w.programs}
	g.hub.Shops = append(g.hub.Shops, g.Site)
	var users strings.Builder
	for _, k := range kinds {
		fmt.Fprintf(&users, "{ user: %s, password: %s }\n", k, password)
	}
	w.Must(g.Prepare())
	w.Must(g.WriteEdgeConfig(fmt.Sprintf("mqtt { listen: %q }\nauthorization { users: [\n%s] }\n", g.mqtt, &users)))
	_, err = rig.Output(w.Ctx, w.programs.Edge, "join", tokenIn(invitation), "-sd", g.EdgeStore)
	w.Must(err)
	w.Must(g.StartEdge())
}

// row is an order, as `hub orders --json` prints it.
type row struct {
	Order                     uint64
	Subject, Text, State, Why string
}

// list runs `hub orders`, which lists the open orders unless it gets a text.
func (w *world) list(h *hub, text ...string) []row {
	var listing struct{ Orders []row }
	out := w.Run(h.Region, append([]string{"orders", "--json"}, text...)...)
	w.Must(json.Unmarshal([]byte(out), &listing))
	return listing.Orders
}

// awaitOpen waits until a hub has n open orders.
func (w *world) awaitOpen(h *hub, n int) {
	w.Await(func() error {
		if open := w.list(h); len(open) != n {
			return fmt.Errorf("%s has %d open orders, not %d: %+v", h.Name, len(open), n, open[:min(len(open), 5)])
		}
		return nil
	})
}

// expect ends the case unless ok is true.
func (w *world) expect(ok bool, format string, args ...any) {
	if !ok {
		w.Must(fmt.Errorf(format, args...))
	}
}
