// Package scenario runs a whole company in one process: the shipped hubs and edges, started through
// [node.Start] from configuration files, in a [testing/synctest] bubble. Networks, disks and clocks
// are simulated, so a minute of faults takes a moment. Operators use the admin socket, and clients
// use nats.go.
//
// A test of this package must not be parallel; see [bubble.Test].
package scenario

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/simnet"
	"petiole/node/uplink"
)

// Patience is how long [Site.Await] and each command wait, in simulated time.
const Patience = 2 * time.Minute

// Site is one simulated company. Only the goroutine of the script may add, start and end machines.
type Site struct {
	T    *testing.T
	Net  *simnet.Network // each machine is the host of its name
	Rand *rand.Rand

	machines []*Machine
	clients  []*nats.Conn
}

// Run runs script on an empty site, and then stops all programs. The seed decides what power cuts
// keep, but not the order of goroutines.
func Run(t *testing.T, seed uint64, script func(*Site)) {
	bubble.Test(t, func(t *testing.T) {
		s := &Site{T: t, Net: simnet.New(), Rand: rand.New(rand.NewPCG(seed, 1))}
		s.Net.SetDelay(5 * time.Millisecond)
		defer s.close()
		script(s)
	})
}

func (s *Site) close() {
	for _, m := range s.machines { // a client holds its mutex while it dials, which would stop the clock
		s.Net.Host(m.Name + "-clients").Kill()
	}
	for _, nc := range s.clients {
		nc.Close()
	}
	for _, m := range s.machines {
		m.Kill()
		m.Disk.Close()
	}
	time.Sleep(Patience) // sleeping goroutines must end now: the clock stops when the script returns
}

// AddHubs returns the machine of a single hub, or with several names those of the named cluster. The
// caller configures and starts them.
func (s *Site) AddHubs(cluster string, names ...string) (hubs []*Machine) {
	for _, name := range names {
		ports := fmt.Sprintf("edges { listen: \"0.0.0.0:7423\", advertise: %q }", name)
		if len(names) > 1 {
			ports += fmt.Sprintf("\ncluster { name: %q, port: 6222, authorization { user: node, password: secret }, routes: [\"nats://%s:6222\"] }", cluster, strings.Join(names, `:6222", "nats://`))
		}
		hubs = append(hubs, s.add(name, hub.Program(), ports))
	}
	return hubs
}

// AddEdge returns the machine of an edge that has no hub yet. The caller configures and starts it.
func (s *Site) AddEdge(name string) *Machine { return s.add(name, uplink.Edge(), "") }

// Hubs starts a single hub, or with several names the nodes of a cluster. settings is added to each
// configuration file.
func (s *Site) Hubs(settings string, names ...string) []*Machine {
	s.T.Helper()
	hubs := s.AddHubs(strings.Join(names, "-"), names...)
	for _, m := range hubs {
		m.Configure(settings, "")
		m.Start()
	}
	return hubs
}

// Edge starts an edge that has no hub yet. settings is added to its configuration file.
func (s *Site) Edge(settings, name string) *Machine {
	s.T.Helper()
	m := s.AddEdge(name)
	m.Configure(settings, "")
	m.Start()
	return m
}

// Cut stops all traffic between m and the others, until [simnet.Network.Heal].
func (s *Site) Cut(m *Machine, others ...*Machine) {
	for _, other := range others {
		s.Net.Partition([]string{m.Name}, []string{other.Name})
	}
}

// Connect returns a client of m that reconnects forever. It runs on a host of its own, which
// [Site.Cut] does not affect.
func (s *Site) Connect(m *Machine, options ...nats.Option) *nats.Conn {
	s.T.Helper()
	dialer := simnet.Dialer{Host: s.Net.Host(m.Name + "-clients"), Timeout: nats.DefaultTimeout, FailIfOff: true}
	// With other nodes to try, nats.go would dial at once. It holds a mutex for that, and if its last
	// reconnect still wants that mutex, the simulated clock stops.
	own := []nats.Option{nats.SetCustomDialer(dialer), nats.SkipHostLookup(), nats.MaxReconnects(-1), nats.IgnoreDiscoveredServers()}
	nc, err := nats.Connect(m.Name, append(own, options...)...)
	s.Must("connect to "+m.Name, err)
	s.clients = append(s.clients, nc)
	return nc
}

// Await calls try until it succeeds. It fails the test after [Patience].
func (s *Site) Await(what string, try func() error) {
	s.T.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > Patience {
			s.T.Fatalf("%s: not within %v: %v", what, Patience, err)
		}
		time.Sleep(250 * time.Millisecond)
	}
}

// Must fails the test if err is not nil.
func (s *Site) Must(what string, err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatalf("%s: %v", what, err)
	}
}
