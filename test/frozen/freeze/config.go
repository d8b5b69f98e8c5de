//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"petiole/test/faults/rig"
	"petiole/test/frozen"
)

// The login of an edge that cannot join.
const login = `user: shop, password: "a frozen password"`

func (c *company) write(name, text string) error {
	_, err := rig.WriteFile(c.Dir, name, text)
	return err
}

func (c *company) chooseAddrs() error {
	c.Addrs = map[string]string{}
	names := []string{frozen.Edge, frozen.Hub, frozen.Office, "mqtt", "hub link", "office link"}
	for _, node := range frozen.Nodes {
		names = append(names, node, node+" route")
	}
	for _, name := range names {
		port, err := rig.FreeUDPPort()
		if err != nil {
			return err
		}
		c.Addrs[name] = rig.Addr(port)
	}
	return os.MkdirAll(c.Dir, 0o700)
}

// configure writes a machine's file.
func (c *company) configure(machine string, lines ...string) error {
	head := fmt.Sprintf("listen: %q\nserver_name: %s\njetstream { store_dir: %s }\n", c.Addrs[machine], machine, machine)
	return c.write(machine+".conf", head+strings.Join(lines, "\n")+"\n")
}

// since returns text if the release has an ability.
func (c *company) since(release int, text string) string {
	if c.release < release {
		return ""
	}
	return text
}

func (c *company) configureHub() error {
	var users string
	if c.release < sinceInvitations {
		users = fmt.Sprintf(`, users: [{ %s, streams: "*" }]`, login)
	}
	options := c.since(sinceSites, ", deduplicate: true") + c.since(sinceRemember, ", remember: true")
	return c.configure(frozen.Hub,
		fmt.Sprintf("edges { listen: %q%s }", c.Addrs["hub link"], users),
		c.since(sinceRules, fmt.Sprintf("sinks: [{ stream: %s, postgres: %q, table: sales%s }]", frozen.Sales, c.Postgres, options)),
	)
}

func (c *company) configureNode(node string) error {
	var routes []string
	for _, other := range frozen.Nodes {
		routes = append(routes, fmt.Sprintf("%q", "nats://"+c.Addrs[other+" route"]))
	}
	return c.configure(node, fmt.Sprintf("cluster { name: frozen, listen: %q, routes: [%s] }", c.Addrs[node+" route"], strings.Join(routes, ", ")))
}

// linkEdge gives the edge its hub and its exports.
func (c *company) linkEdge(ctx context.Context) error {
	if c.release < sinceInvitations {
		status, err := c.Run(ctx, frozen.Hub, "status", "--json")
		if err != nil {
			return err
		}
		pin := regexp.MustCompile(`sha256:\w+`).FindString(status)
		return c.configure(frozen.Edge,
			fmt.Sprintf(`hub { urls: ["quic://%s"], %s, tls { pinned: %q } }`, c.Addrs["hub link"], login, pin),
			"exports: [{ stream: POS, to: SALES }, { stream: KV_STOCK, to: KV_STOCK }]",
		)
	}
	if err := c.configure(frozen.Edge, c.since(sincePlans, fmt.Sprintf("mqtt { listen: %q }", c.Addrs["mqtt"]))); err != nil {
		return err
	}
	if err := c.join(ctx, frozen.Edge, frozen.Hub, "--export KV_STOCK"+c.since(sincePlans, " --import KV_PRICES")); err != nil || c.release < sincePlans {
		return err
	}
	var errs []error
	set := func(release int, flags ...string) {
		if c.release >= release {
			_, err := c.Run(ctx, frozen.Hub, append([]string{"edges", "set", frozen.Edge}, flags...)...)
			errs = append(errs, err)
		}
	}
	set(sinceRules, "--export", "temp.>="+frozen.Temps, "--reduce", "changes deadband=2")
	set(sinceRules, "--export", "meter.>="+frozen.Meters, "--reduce", "every=2s fields=kwh stats=max"+c.since(sinceIncrease, ",increase"))
	set(sinceIncrease, "--export", "pos.>="+frozen.Sales, "--duplicate-window", "2d")
	set(sinceDefaults, "--export", "topic recount="+frozen.Recount, "--duplicate-window", "2d")
	set(sinceDefaults, "--export", frozen.Ring, "--yes")
	return errors.Join(errs...)
}

// join lets a machine join a hub, and export its sales there.
func (c *company) join(ctx context.Context, machine, hub, flags string) error {
	sales := frozen.Sales
	if machine == frozen.Edge {
		sales = "pos.>=" + sales
	}
	args := []string{"invite", machine, "--url", c.Addrs[hub+" link"], "--export", sales}
	line, err := c.Run(ctx, hub, append(args, strings.Fields(flags)...)...)
	if err != nil {
		return err
	}
	_, token, _ := strings.Cut(strings.TrimSpace(line), " join ")
	_, err = c.Run(ctx, machine, "join", token)
	return err
}
