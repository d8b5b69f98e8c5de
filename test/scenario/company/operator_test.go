package company

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/nodes"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simdisk"
	"petiole/test/scenario"
)

// planEdit is one command that changes a shop's plan.
type planEdit struct {
	shop *machine
	run  func() error
}

// editPlan changes a shop's plan or rights. It returns when the hub has the change, which the shop may
// get much later. A restore of the hub does not undo it.
func (c *company) editPlan(shop *machine, edit registry.Edit) {
	defer c.begin(replanned, shop)()
	e := planEdit{shop, func() error { return c.hub().Set(shop.Name, edit) }}
	c.sendEdit(e)
	c.edits = append(c.edits, e)
}

func (c *company) sendEdit(e planEdit) {
	c.insist("edit a plan", func() error {
		if err := e.shop.finishRevocation(); err != nil { // the shop is readmitted only after that
			return err
		}
		if e.shop.invite != nil { // the script runs this edit while it retries the invitation, which must come first
			if err := e.shop.invite(); err != nil {
				return err
			}
		}
		err := e.run()
		if err != nil && strings.Contains(err.Error(), "nothing is removed") {
			return nil
		}
		return err
	})
}

// reload applies a machine's changed settings: now, or at its next start.
func (c *company) reload(m *machine) {
	defer c.begin(reloaded, m)()
	c.writeConfig(m)
	c.insist("reload", func() error {
		if !m.running() {
			return nil
		}
		return m.Reload()
	})
}

func (c *company) changeTransport(a args) {
	m := c.machine(a["at"])
	m.set(linkBlock, "carrier", "carrier: "+a["to"])
	c.reload(m)
}

// join gets a token from the hub, and uses it in the shop.
func (c *company) join(shop *machine, invite func() (string, error)) {
	var token string
	shop.invite = func() (err error) {
		if token == "" {
			token, err = invite()
		}
		return err
	}
	c.insist("invite", shop.invite)
	shop.invite = nil
	c.insist("join", func() error {
		shop.Start()
		return shop.Join(token)
	})
}

// backup is a copy of a store.
type backup struct {
	scenario.Backup
	image simdisk.Image // replaces Backup; nothing tells the program that it was put back
	began time.Time
	edits int      // the number of plan edits before it
	sole  []string // the result of soleCopies
}

// backupParams is the parameters of [company.backUpOrRestore].
const backupParams params = "at=SHOP|HUB as=backup|backup|image again=no|no|yes from=newest|oldest keep=no|no|yes"

// backUpOrRestore restores one of the machine's backups, and discards it unless "keep" is set. It makes
// a backup instead if there is none, or if "again" says so.
func (c *company) backUpOrRestore(a args) {
	m := c.machine(a["at"])
	alone := m.isShop || len(c.hubs) == 1
	if !m.running() || c.during(time.Now(), time.Now(), c.shops, revoked) {
		return
	}
	m.backups = slices.DeleteFunc(m.backups, func(b *backup) bool { return !alone && !c.hasSoleCopies(m, b) })
	switch {
	case len(m.backups) == 0 || a.yes("again"):
		// A cluster's node must not get an image back (docs/reference/backup.md, "A cluster's node").
		c.backUp(m, a["as"] == "image" && (m.isShop || alone && len(c.far) == 0))
	case alone || c.replicated() == nil && c.healthy(): // a restored replica has no vote
		i := len(m.backups) - 1
		if a["from"] == "oldest" {
			i = 0
		}
		b := m.backups[i]
		if !a.yes("keep") {
			m.backups = slices.Delete(m.backups, i, i+1)
		}
		c.restore(m, b)
	}
}

// soleCopies lists the unreplicated streams of a running node.
func soleCopies(m *machine) (list []string) {
	for _, s := range m.Node().Engine.Streams() {
		if s.Config().Replicas <= 1 {
			list = append(list, fmt.Sprint(s.UID()))
		}
	}
	return list
}

// hasSoleCopies reports whether a node's backup has all its unreplicated streams. A restore loses
// one that has been created or moved since, and the status then says so.
func (c *company) hasSoleCopies(m *machine, b *backup) bool {
	moved := c.during(b.began, time.Now(), c.hubs, drained)
	return !slices.ContainsFunc(soleCopies(m), func(uid string) bool { return moved || !slices.Contains(b.sole, uid) })
}

// healthy reports whether all nodes pass the check that docs/reference/cluster.md asks for before the next
// one is taken down.
func (c *company) healthy() bool {
	return !slices.ContainsFunc(c.hubs, func(m *machine) bool { return !m.running() || m.Node().Cluster().Health() != nil })
}

func (c *company) backUp(m *machine, asImage bool) {
	defer c.begin(backedUp, m)()
	b := &backup{began: time.Now(), edits: len(c.edits), sole: soleCopies(m)}
	if asImage {
		b.image = m.Snapshot()
	} else {
		c.insist("back up", func() (err error) {
			b.Backup, err = m.Backup()
			return err
		})
	}
	m.backups = append(m.backups, b)
}

func (c *company) restore(m *machine, b *backup) {
	defer c.begin(crashed, m)()
	m.PowerCut()
	e := &event{cause: restored, at: m, from: b.began}
	if b.image != nil {
		e.way = "image"
		m.ReplaceDisk(b.image)
	} else {
		m.Restore(b.Backup)
	}
	c.record(e)()
	if m.isShop || len(c.hubs) > 1 {
		m.Start()
		return
	}
	// The operator repeats the lost changes before the shops return.
	defer c.isolate(m, "both")()
	m.Start()
	if len(c.far) > 0 { // a hub with gateways is a cluster of one node, and that cluster is gone
		c.insist("recover", func() error {
			return errors.Join(m.Do(nodes.RecoverCommand, nodes.RecoverRequest{Force: true}, &[]nodes.Recovery{}), hasMetaLeader(m))
		})
	}
	for _, e := range c.edits[b.edits:] {
		c.sendEdit(e)
	}
}

func hasMetaLeader(m *machine) error {
	st, err := m.Status()
	if err == nil && st.Replication.Meta.Leader == "" {
		err = errors.New("there is no meta leader")
	}
	return err
}

// discardBackups forgets the backups that know only a shop's former admission.
func (c *company) discardBackups(shop *machine) {
	for _, m := range c.ends(shop) {
		m.backups = nil
	}
}

// replace gives a shop new hardware.
func (c *company) replace(a args) {
	m := c.machine(a["at"])
	if !m.running() || c.now(m, revoked) {
		return
	}
	c.discardBackups(m)
	defer c.begin(crashed, m)()
	m.PowerCut()
	m.ReplaceDisk(nil)
	c.began(replaced, m, time.Time{})()
	c.join(m, func() (string, error) { return c.hub().Replace(m.Name) })
}

// revoke locks a shop out, and readmits it later.
func (c *company) revoke(a args) {
	m := c.machine(a["at"])
	if c.now(m, revoked) {
		return
	}
	end := c.begin(revoked, m)
	c.discardBackups(m)
	m.revoke = func() error {
		if err := c.hub().Do(upkeep.RevokeCommand, m.Name, &upkeep.Revocation{}); err != nil {
			return err
		}
		since := time.Now()
		m.revoke = nil
		c.after(a.duration("for"), func() {
			c.checkLockout(m, since)
			c.join(m, func() (string, error) { return c.hub().Invite(m.Name, registry.Rights{}) })
			end()
		})
		return nil
	}
	c.insist("revoke", m.finishRevocation)
}

// finishRevocation tries again while the hub has not confirmed a revocation. That may have taken effect all the same.
func (m *machine) finishRevocation() error {
	if m.revoke == nil {
		return nil
	}
	return m.revoke()
}

func (c *company) drain(a args) {
	if len(c.hubs) == 1 || c.during(time.Now(), time.Now(), c.hubs, drained) {
		return
	}
	c.lasting(drained, a, func(m *machine) func() {
		ask := func(r nodes.DrainRequest) {
			c.insist("drain", func() error { return c.hub().Do(nodes.DrainCommand, r, &nodes.DrainReport{}) })
		}
		ask(nodes.DrainRequest{Node: m.Name})
		return func() { ask(nodes.DrainRequest{Node: m.Name, Undo: true}) }
	})
}

// budget limits a shop's line by its plan.
func (c *company) budget(a args) {
	c.lasting(limited, a, func(m *machine) func() {
		if a["limit"] == "rate" {
			c.editPlan(m, registry.Edit{Rate: new(plan.Rate(128_000))})
		} else {
			c.editPlan(m, registry.Edit{Monthly: new(plan.Volume(1_000_000))})
		}
		return func() { c.editPlan(m, registry.Edit{Rate: new(plan.Rate), Monthly: new(plan.Volume)}) }
	})
}
