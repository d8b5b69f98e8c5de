//go:build linux

// Command everyday lives through a chain's ordinary events as the manual advises, while tills keep selling into
// PostgreSQL. After each, every acknowledged sale must be one row under its own shop, and the hub's check must pass.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

var events = []event{
	{"a fleet grows by invitations", inviteShops},
	{"its file is started", startFile},
	{"a shop opens", func(c *chain) { c.open(c.computer("ely", "ely")) }},
	{"a mistyped change is stopped", mistype},
	{"another is undone", undo},
	{"a disk is cloned", clone},
	{"a working computer is swapped", swap},
	{"a shop is paused", pause},
	{"the hub is restored", restore},
	{"the hub moves", move},
}

func main() {
	rig.Main("story", func(ctx context.Context, args []string) error {
		c := rig.NewCommand("story")
		c.NeedsHub, c.Timeout = true, 20*time.Minute
		if err := c.Parse(args); err != nil {
			return err
		}
		return c.Work(ctx, play)
	})
}

func inviteShops(c *chain) {
	for _, name := range []string{"leeds", "york"} {
		c.open(c.computer(name, name), "--export", "pos.>=SALES", "--prefix", "{name}")
	}
}

func startFile(c *chain) {
	c.file = c.run(c.hub, "fleet", "show")
	c.run(c.hub, "fleet", "diff", c.write("fleet.conf", c.file))
	c.edit(`"leeds", "york"`, `"*"`)
	c.edit(`to: "SALES"`, `to: "SALES", keep: "10d"`)
}

// edit changes the fleet file, and applies it.
func (c *chain) edit(old, text string) {
	c.want(c.file, old)
	c.file = strings.Replace(c.file, old, text, 1)
	c.run(c.hub, "fleet", "apply", c.write("fleet.conf", c.file))
}

func mistype(c *chain) {
	out, err := c.try(c.hub, "fleet", "apply", c.write("typo.conf", strings.Replace(c.file, "SALES", "SALE", 1)))
	c.want(out, "! 3 edges send pos.> to SALE instead of SALES.\n  SALES feeds the table sales.")
	c.want(fmt.Sprint(err), "nothing is changed")
}

func undo(c *chain) {
	c.want(c.run(c.hub, "edges", "set", "*", "--export", "pos.>=SALES", "--keep", "7h"), "differs from its group")
	c.await(c.hub, "plan applied", "edges", "show", "leeds")
	c.run(c.hub, "fleet", "undo")
	c.run(c.hub, "fleet", "diff", c.path("fleet.conf"))
}

func clone(c *chain) {
	leeds := c.computers["leeds"]
	c.stop(leeds)
	ripon := c.computer("ripon", "ripon")
	c.must(rig.Tool("cp", "-a", leeds.store, ripon.store))
	c.start(leeds)
	c.run(ripon, "storage", "reset", "--force") // Leeds delivers what waits
	c.open(ripon)
}

func swap(c *chain) {
	old, next := c.computers["york"], c.computer("york-2", "york")
	token := c.token("edges", "replace", "york")
	c.run(c.hub, "edges", "collect", "york")
	c.run(next, "join", token)
	c.start(next)
	c.verify() // both sell
	c.retire(old)
	c.run(c.hub, "edges", "collect", "york", "--end")
	c.awaitHandover("york")
}

func pause(c *chain) {
	ely := c.computers["ely"]
	c.run(c.hub, "edges", "pause", "ely", "--until", "14d")
	c.retire(ely)
	c.await(c.hub, "1 closed", "edges")
	c.verify()
	c.start(ely)
	c.run(c.hub, "edges", "resume", "ely")
}

func restore(c *chain) {
	c.run(c.hub, "storage", "backup", c.path("nightly"))
	c.edit(`"10d"`, `"14d"`)
	c.verify()
	c.hub.Kill()
	c.must(os.RemoveAll(c.hub.store))
	c.run(c.hub, "storage", "restore", c.path("nightly"))
	c.start(c.hub)
	c.await(c.hub, "is older than the edge's plan", "edges", "show", "leeds")
	c.run(c.hub, "fleet", "apply", c.path("fleet.conf"))
	c.awaitRows()
	c.run(c.hub, "ack", "sink_restore")
}

func move(c *chain) {
	next := c.address(rig.FreeUDPPort)
	c.configureHub("hub", c.link, c.link, next)
	c.run(c.hub, "reload")
	for _, m := range c.computers {
		if m.till != nil {
			c.await(m, next, "status", "--json")
		}
	}
	c.stop(c.hub)
	c.run(c.hub, "storage", "backup", c.path("last"))
	c.configureHub("new-hub", next, next)
	c.run(c.hub, "storage", "restore", c.path("last"))
	c.start(c.hub)
}
