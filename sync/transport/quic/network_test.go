package quic_test

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"petiole/internal/testkit/testwait"
)

// simulate runs a test on a simulated clock and network. The clock stands still while any
// goroutine can run: waiting costs nothing, and the machine's speed changes no timing.
func simulate(t *testing.T, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRigWithoutHub(t)
		r.net = newNetwork(t)
		r.socket = r.net.listen
		r.startHub(t, anyPort, nil)
		test(t, r)
	})
}

// network delivers packets in order, after a delay. Packets to a closed port vanish.
type network struct {
	simnet.PerfectRouter
	ports     atomic.Int32
	blackhole atomic.Bool // drops all packets, including those under way
	queue     chan flight

	mu    sync.Mutex
	delay time.Duration // one way
	sent  map[string]traffic
}

// flight is a packet under way.
type flight struct {
	simnet.Packet
	due time.Time
}

// traffic counts the packets of one sender.
type traffic struct {
	packets, bytes int
	first          time.Time
}

func newNetwork(t *testing.T) *network {
	n := &network{queue: make(chan flight, 4096), delay: time.Millisecond, sent: map[string]traffic{}}
	done := make(chan struct{})
	t.Cleanup(func() {
		time.Sleep(testwait.Patience) // wait for sleeping goroutines to end: the simulated clock stops when the test returns
		close(done)
	})
	go func() {
		for {
			select {
			case <-done:
				return
			case f := <-n.queue:
				time.Sleep(time.Until(f.due))
				if !n.blackhole.Load() {
					_ = n.PerfectRouter.SendPacket(f.Packet) // fails if no socket listens
				}
			}
		}
	}()
	return n
}

// listen is the field UDP of a simnet.Override.
func (n *network) listen(_ string, addr *net.UDPAddr) (net.PacketConn, error) {
	local := &net.UDPAddr{IP: addr.IP.To16(), Port: addr.Port}
	if local.IP == nil {
		local.IP = net.IPv4(127, 0, 0, 1)
	}
	if local.Port == 0 {
		local.Port = 1024 + int(n.ports.Add(1))
	}
	return simnet.NewBlockingSimConn(local, n), nil
}

// SendPacket implements [simnet.Router].
func (n *network) SendPacket(p simnet.Packet) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	from := p.From.String()
	was := n.sent[from]
	if was.packets == 0 {
		was.first = time.Now()
	}
	n.sent[from] = traffic{was.packets + 1, was.bytes + len(p.Data), was.first}
	select {
	case n.queue <- flight{p, time.Now().Add(n.delay)}:
	default: // the queue is full, so drop the packet as a router would
	}
	return nil
}

func (n *network) setDelay(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// from returns the traffic that one address has sent.
func (n *network) from(addr net.Addr) traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent[addr.String()]
}

// total returns the traffic of all addresses.
func (n *network) total() (packets, bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.sent {
		packets, bytes = packets+s.packets, bytes+s.bytes
	}
	return packets, bytes
}
