package cluster

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"petiole/internal/testkit/simdisk"
	"petiole/internal/testkit/simfs"
	"petiole/storage/simbolt"
)

// machine is a computer that runs a node. Most faults do nothing while it is down.
type machine struct {
	w       *world
	name    string
	cluster string
	disk    *simdisk.Disk
	proc    *process      // nil while it is down
	clock   time.Duration // how far the machine's wall clock is ahead
	harmed  bool          // the machine's disk has lost data that was synced
}

func (w *world) newMachine(name, dir string) *machine {
	w.must("make a store directory", os.Mkdir(dir, 0o700))
	w.net.Host(name)
	return &machine{w: w, name: name, cluster: "sim", disk: simdisk.New(dir, w.Uint64(), w.Uint64())}
}

// suffers reports whether the machine is up, so that a fault can be applied to it. If so, it also
// logs the fault.
func (m *machine) suffers(fault string) bool {
	if m.proc != nil {
		m.w.logf("FAULT %s: %s", m.name, fault)
	}
	return m.proc != nil
}

// heal starts the machine if it is down, and otherwise ends its faults.
func (m *machine) heal() {
	if m.proc == nil {
		m.w.logf("START %s", m.name)
		m.proc = m.newProcess()
		m.w.must("start "+m.name, m.proc.start())
	}
	m.proc.host.Resume()
	m.proc.slowness.Store(0)
	m.disk.MakeRoom()
}

func (m *machine) powerCut() {
	if m.suffers("power cut") {
		m.down(true)
	}
}

func (m *machine) kill() {
	if m.suffers("kill") {
		m.down(false)
	}
}

// stop makes the node hand over its leaderships, and closes it. Then it cuts the machine's power.
func (m *machine) stop() {
	if m.suffers("clean stop") {
		m.proc.slowness.Store(0)
		m.proc.leave()
		m.proc.close()
		m.down(true)
	}
}

func (m *machine) down(power bool) {
	m.proc.end(power)
	m.proc.close()
	next, err := m.disk.Reboot()
	m.proc, m.disk = nil, next
	m.w.must("restore the disk of "+m.name, err)
}

// cutWhenIdle turns the machine off after its logs have written their end markers. Later damage to
// the logs then cannot look like a torn write.
func (m *machine) cutWhenIdle() {
	m.heal()
	if m.w.IntN(3) == 0 {
		m.stop()
		return
	}
	m.suffers("isolated")
	m.proc.host.Pause()
	time.Sleep(3500 * time.Millisecond)
	m.powerCut()
}

func (m *machine) damage(files []string, harm func([]byte, int) []byte) {
	m.harmed = true
	for _, name := range files {
		m.w.logf("FAULT %s: damage to %s", m.name, m.disk.Rel(name))
		m.w.must("damage a file", m.disk.Damage(name, harm))
	}
}

// takeImage copies the machine's disk, and then runs the cluster until all nodes have reconnected
// to the machine. The returned function puts that copy back, and must be called while the machine
// is down.
func (m *machine) takeImage() (rollBack func()) {
	w := m.w
	if m.heal(); w.IntN(2) == 0 {
		m.stop()
	}
	m.powerCut()
	image, err := m.disk.Image()
	w.must("copy the disk of "+m.name, err)
	w.heal()
	w.await("connections", func(*client) error {
		if n := len(m.proc.node.Mesh.Peers()); n < len(w.machines)-1 {
			return fmt.Errorf("%s has %d", m.name, n)
		}
		return nil
	})
	time.Sleep(time.Second)
	return func() {
		w.logf("FAULT %s: an older image of the disk", m.name)
		m.harmed = true
		m.disk, err = m.disk.Restore(image, w.Uint64())
		w.must("roll back the disk of "+m.name, err)
	}
}

func (m *machine) pause() {
	if m.suffers("pause") {
		m.proc.host.Pause()
		m.proc.slowness.Store(int64(time.Hour))
	}
}

func (m *machine) slowDown(d time.Duration) {
	if m.suffers("syncs take " + d.String()) {
		m.proc.slowness.Store(int64(d))
	}
}

func (m *machine) fill() {
	if m.suffers("full disk") {
		m.disk.Fill()
	}
}

// fail makes one write or sync of the machine's disk fail. The node's process must then exit by
// itself.
func (m *machine) fail() {
	if !m.suffers("I/O error") {
		return
	}
	m.proc.failing.Store(true)
	if w := m.w; w.IntN(3) == 0 {
		m.disk.Databases.FailUpdate(1+w.IntN(4), simbolt.Fault(w.IntN(2)), syscall.EIO)
	} else {
		m.disk.Logs.Inject(simfs.Fault{Op: simfs.OpAny, After: w.IntN(100), Err: syscall.EIO})
	}
	time.Sleep(2 * time.Second)
	m.kill()
}

// setClock restarts the node with another wall clock. The clock cannot jump while the node runs:
// times in a synctest bubble have no separate monotonic reading, so a jump would move the monotonic
// clock too.
func (m *machine) setClock(ahead time.Duration) {
	m.w.logf("FAULT %s: the clock is ahead by %v", m.name, ahead)
	m.clock = ahead
	m.kill()
	m.heal()
}
