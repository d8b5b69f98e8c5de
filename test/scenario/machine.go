package scenario

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"petiole/internal/config"
	"petiole/internal/testkit/simdisk"
	"petiole/internal/testkit/simnet"
	"petiole/node"
	"petiole/node/uplink"
)

// Machine is a computer that runs one program.
type Machine struct {
	Name       string
	ConfigFile string
	Disk       *simdisk.Disk    // replaced when the program ends
	Clock      time.Duration    // how far the engine's clock is ahead, from the next start on
	Now        func() time.Time // if set, it replaces that clock, from the next start on
	Logged     func(string)     // if set before the start, it gets each line of the log

	site    *Site
	ports   string // the part of the configuration that [Machine.Configure] keeps
	program node.Program
	proc    atomic.Pointer[process] // nil while the program is down
}

// process is one run of a program.
type process struct {
	node *node.Node
	host *simnet.Host
	dead atomic.Bool // the process is killed, and its goroutines are only winding down
}

// add returns a machine whose program has not started.
func (s *Site) add(name string, p node.Program, ports string) *Machine {
	s.T.Helper()
	store := s.T.TempDir()
	m := &Machine{
		Name: name, ConfigFile: filepath.Join(s.T.TempDir(), name+".conf"),
		Disk: simdisk.New(store, s.Rand.Uint64(), s.Rand.Uint64()), site: s, ports: ports, program: p,
	}
	s.machines = append(s.machines, m)
	s.Net.Host(name) // its name resolves from now on
	return m
}

// Configure writes the configuration file. settings go to its top level, and jetStream into that block.
func (m *Machine) Configure(settings, jetStream string) {
	m.site.T.Helper()
	text := fmt.Appendf(nil, "server_name: %q\nlisten: \"0.0.0.0:4222\"\njetstream {\nstore_dir: %q\n%s\n}\n%s\n%s\n",
		m.Name, m.Disk.Dir, jetStream, m.ports, settings)
	m.site.Must("configure "+m.Name, os.WriteFile(m.ConfigFile, text, 0o600))
}

// SetProgram replaces the program, from the next start on.
func (m *Machine) SetProgram(p node.Program) { m.program = p }

// Node returns the running program, or nil.
func (m *Machine) Node() *node.Node {
	if p := m.proc.Load(); p != nil {
		return p.node
	}
	return nil
}

// load reads the configuration as the program's command line does.
func (m *Machine) load() (*config.Config, error) {
	cfg, err := config.Load(m.ConfigFile, m.program.Program)
	if err == nil && m.program.Program == config.Edge {
		uplink.AddJoinedHub(cfg)
	}
	return cfg, err
}

// hardware returns what a process that starts now runs on.
func (m *Machine) hardware() node.Machine {
	ahead, now := m.Clock, m.Now
	if now == nil {
		now = func() time.Time { return time.Now().Add(ahead) }
	}
	return node.Machine{Disk: m.Disk, Network: m.site.Net.Host(m.Name), Now: now}
}

// Start starts the program, unless it runs.
func (m *Machine) Start() {
	m.site.T.Helper()
	m.site.Must("start "+m.Name, m.TryStart())
}

// TryStart is Start for a program that may refuse.
func (m *Machine) TryStart() error {
	if m.Node() != nil {
		return nil
	}
	cfg, err := m.load()
	if err != nil {
		return err
	}
	p, program := &process{host: m.site.Net.Host(m.Name)}, m.program
	program.Machine = m.hardware()
	p.node, err = node.Start(program, cfg, slog.New(slog.NewTextHandler(processLog{m, p}, nil)))
	if err != nil {
		return err
	}
	p.node.SetLoader(m.load)
	m.proc.Store(p)
	return nil
}

// processLog passes the log of a process to the test, until the process dies.
type processLog struct {
	m *Machine
	p *process
}

func (l processLog) Write(line []byte) (int, error) {
	if !l.p.dead.Load() {
		fmt.Fprintf(l.m.site.T.Output(), "%s %s", l.m.Name, line)
		if l.m.Logged != nil {
			l.m.Logged(string(line))
		}
	}
	return len(line), nil
}

// Stop stops the program cleanly, if it runs.
func (m *Machine) Stop() {
	m.site.T.Helper()
	p := m.proc.Swap(nil)
	if p != nil {
		m.site.Must("stop "+m.Name, p.node.Stop())
	}
}

// Kill ends the program at once, if it runs. The disk keeps all that was written.
func (m *Machine) Kill() { m.end(false) }

// PowerCut turns the machine off, if its program runs. The disk may lose what was not synced.
func (m *Machine) PowerCut() { m.end(true) }

// end stops the network before the disk, so that no peer learns of a write that is lost.
func (m *Machine) end(power bool) {
	p := m.proc.Swap(nil)
	if p == nil {
		return
	}
	p.dead.Store(true)
	if power {
		p.host.PowerOff()
	} else {
		p.host.Kill()
	}
	m.Disk.End(power)
	_ = p.node.Stop() // this only ends the goroutines, and fails because the disk is gone
	var err error
	m.Disk, err = m.Disk.Reboot()
	m.site.Must("restore the disk of "+m.Name, err)
}
