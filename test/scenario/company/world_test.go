package company

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/internal/testkit/simnet"
)

// verbs lists what the world and the operators do to any company.
func (c *company) verbs() []verb {
	return []verb{
		{"cut", 4, "at=SHOP|ANY way=both|both|out|in for=20s|1s|4s|70s", c.cut},
		{"reset", 3, "at=SHOP|ANY", c.reset},
		{"slow-line", 2, "at=SHOP kbit=500|64 loss=0|0|3 for=40s|5s", c.slowLine},
		{"slow-disk", 3, "at=ANY for=20s|1s|7s|45s", c.slowDisk},
		{"fill-disk", 2, "at=ANY for=20s|3s", c.fillDisk},
		{"restart", 3, "at=ANY for=0s|3s|20s leap=0s|0s|0s|0s|2h|-2h", c.restart},
		{"crash", 4, "at=ANY power=no|yes for=0s|3s|20s leap=0s|0s|0s|0s|2h|-2h", c.crash},
		{"back-up-or-restore", 5, backupParams, c.backUpOrRestore},
		{"replace", 1, "at=SHOP", c.replace},
		{"revoke", 1, "at=SHOP for=20s|2s", c.revoke},
		{"drain", 2, "at=HUB for=20s|2s", c.drain},
		{"budget", 2, "at=SHOP limit=rate|monthly for=40s|5s", c.budget},
		{"change-carrier", 2, "at=SHOP to=tcp|quic", c.changeTransport},
		{"audit", 1, "", c.audit},
	}
}

// peers lists the machines that m connects to.
func (c *company) peers(m *machine) []*machine {
	return slices.DeleteFunc(c.machines(), func(o *machine) bool { return o == m || o.isShop && m.isShop })
}

func (c *company) cut(a args) { c.after(a.duration("for"), c.isolate(c.machine(a["at"]), a["way"])) }

// isolate cuts the lines of m. Cuts may overlap.
func (c *company) isolate(m *machine, way string) (mend func()) {
	var lines [][2]string
	for _, peer := range c.peers(m) {
		if way != "in" {
			lines = append(lines, [2]string{m.Name, peer.Name})
		}
		if way != "out" {
			lines = append(lines, [2]string{peer.Name, m.Name})
		}
	}
	end := c.record(&event{cause: lineCut, at: m, from: time.Now(), way: way})
	for _, l := range lines {
		c.cuts[l]++
		c.Net.Cut(l[0], l[1])
	}
	return func() {
		for _, l := range lines {
			c.cuts[l]--
			if c.cuts[l] == 0 {
				c.Net.Repair(l[0], l[1])
			}
		}
		end()
	}
}

// reset ends a machine's TCP connections, as a firewall does.
func (c *company) reset(a args) {
	m := c.machine(a["at"])
	defer c.begin(lineCut, m)()
	for _, peer := range c.peers(m) {
		c.Net.Reset(m.Name, peer.Name)
	}
}

// lasting starts a trouble at the machine "at" and ends it after "for", unless the machine has it already.
func (c *company) lasting(why cause, a args, start func(*machine) (undo func())) {
	m := c.machine(a["at"])
	if c.now(m, why) {
		return
	}
	end := c.begin(why, m)
	undo := start(m)
	c.after(a.duration("for"), func() {
		undo()
		end()
	})
}

func (c *company) slowLine(a args) {
	c.lasting(lineSlow, a, func(m *machine) func() {
		set := func(l simnet.Line) {
			for _, hub := range c.hubs {
				c.Net.SetLine(m.Name, hub.Name, l)
				c.Net.SetLine(hub.Name, m.Name, l)
			}
		}
		set(simnet.Line{Rate: a.number("kbit") * 1000 / 8, Queue: 2 * time.Second, Loss: float64(a.number("loss")) / 100})
		return func() { set(simnet.Line{}) }
	})
}

// slowDisk makes the syncs of the logs wait.
func (c *company) slowDisk(a args) {
	c.lasting(diskSlow, a, func(m *machine) func() {
		until := time.Now().Add(a.duration("for"))
		m.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
			if op == simfs.OpSync {
				time.Sleep(time.Until(until))
			}
			return nil
		})
		return func() { time.Sleep(time.Until(until)) }
	})
}

func (c *company) fillDisk(a args) {
	if !c.machine(a["at"]).running() {
		return
	}
	c.lasting(diskFull, a, func(m *machine) func() {
		m.Disk.Fill()
		return func() { m.Disk.MakeRoom() }
	})
}

func (c *company) restart(a args) {
	c.interrupt(stopped, a, func(m *machine) {
		m.Disk.MakeRoom() // a stop on a full disk may end with an error
		m.Stop()
	})
}

func (c *company) crash(a args) {
	if a.yes("power") {
		c.interrupt(crashed, a, (*machine).PowerCut)
	} else {
		c.interrupt(crashed, a, (*machine).Kill)
	}
}

// interrupt ends a program, and starts it again later.
func (c *company) interrupt(why cause, a args, end func(*machine)) {
	if !c.machine(a["at"]).running() {
		return
	}
	c.lasting(why, a, func(m *machine) func() {
		end(m)
		if leap := a.duration("leap"); leap != 0 {
			m.Clock += leap
			c.record(&event{cause: clockLeap, at: m, from: time.Now(), way: map[bool]string{true: "back"}[leap < 0]})()
		}
		return m.Start
	})
}

// supervise restarts a program that has exited, as a service manager does. Only a sync on a full disk
// may end a program.
func (c *company) supervise() {
	for _, m := range c.machines() {
		if !m.running() {
			continue
		}
		select {
		case err := <-m.Node().Failed():
			if !errors.Is(err, syscall.ENOSPC) {
				c.report("exit", stuck("%s has exited: %v", m.Name, err))
			}
			end := c.begin(crashed, m)
			m.Kill()
			m.Start()
			end()
		default:
		}
	}
}
