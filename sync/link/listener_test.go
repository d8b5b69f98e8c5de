package link

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

// failingSocket fails to read while broken is set.
type failingSocket struct {
	net.PacketConn
	broken *atomic.Bool
}

func (s failingSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	n, addr, err := s.PacketConn.ReadFrom(p)
	if s.broken.Load() {
		return 0, nil, syscall.ENOMEM
	}
	return n, addr, err
}

// After a read error the hub says that it does not listen, until it does again.
func TestListensAgain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var broken atomic.Bool
		r.prepareHub(t, func(h *Hub) {
			h.listen = func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
				if broken.Load() {
					return nil, errors.New("no socket")
				}
				sock, err := r.net.listen(network, addr)
				return failingSocket{sock, &broken}, err
			}
		})
		r.edge(t, r.url(), nil)
		for round := 1; round <= 2; round++ {
			r.stream.addN(1, 8)
			r.sink.waitCount(t, "PLANT", round)
			if err := r.hub.Err(); err != nil {
				t.Fatal(err)
			}
			broken.Store(true)
			until(t, "the cause in the status", func() bool { return strings.Contains(r.hub.Status().Down, "no socket") })
			broken.Store(false)
		}
		r.stream.addN(1, 8)
		r.sink.waitCount(t, "PLANT", 3)
		inOrder(t, r.sink.seqs("PLANT"), 1, 3)
	})
}
