//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/protocol/network"
	"petiole/leaf/uplink"
	"petiole/storage/vfs"
	"petiole/test/faults/rig"
)

// site is an edge in this process, with a till. It starts as in package leaf, which offers no other disk or network.
type site struct {
	Name, Token string // as `hub invite --json` prints them

	store, password string
	address         net.IP
	sales           int
	node            *app.Node // nil while it is stopped
	stopJoining     func()
}

func (s *site) prepare(number int, stores, password string) {
	s.store, s.password = filepath.Join(stores, s.Name), password
	s.address = net.IPv4(127, 1, byte(number/250), byte(number%250+1))
}

func (s *site) load() (*config.Config, error) {
	cfg := config.Default()
	cfg.NoListen = true
	cfg.JetStream.Enabled, cfg.JetStream.StoreDir = true, s.store
	cfg.Link.Clients = true
	uplink.AddJoinedHub(cfg)
	return cfg, nil
}

// start starts the edge, which joins in the background if it is new.
func (s *site) start() error {
	var link *uplink.Uplink
	edge := uplink.Edge()
	edge.Machine = app.Machine{Disk: sparseDisk{vfs.OSDisk}, Network: ownAddress{network.System, s.address}}
	edge.Hooks = func(n *app.Node) app.Hooks {
		link = uplink.New(n)
		return link.Hooks()
	}
	cfg, _ := s.load() // it cannot fail
	node, err := app.Start(edge, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	node.SetLoader(s.load)
	ctx, cancel := context.WithCancel(context.Background())
	var joining sync.WaitGroup
	joining.Go(func() { link.JoinIfNew(ctx, s.Token, "the rig") })
	s.node, s.stopJoining = node, func() { cancel(); joining.Wait() }
	return nil
}

func (s *site) stop() error {
	if s.node == nil {
		return nil
	}
	s.stopJoining()
	err := s.node.Stop()
	s.node = nil
	return err
}

// till calls use with a client that has the planned login.
func (s *site) till(use func(context.Context, jetstream.JetStream) error) error {
	nc, err := nats.Connect("", nats.InProcessServer(s.node.Broker), nats.UserInfo("till", s.password), nats.NoReconnect(), nats.Timeout(rig.Patience))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return use(ctx, js)
}

// sell stores the next sale. After a failure, the next call repeats it.
func (s *site) sell() error {
	return s.till(func(ctx context.Context, js jetstream.JetStream) error {
		sale := fmt.Appendf(nil, `{"receipt":%d,"item":"item7","quantity":2,"price":2.00,"till":"A"}`, s.sales)
		_, err := js.Publish(ctx, "pos.sale", sale, jetstream.WithMsgID(fmt.Sprint("A-", s.sales)))
		if err == nil {
			s.sales++
		}
		return err
	})
}

// checkPrices fails until the import is complete.
func (s *site) checkPrices() error {
	return s.till(func(ctx context.Context, js jetstream.JetStream) error {
		st, err := js.Stream(ctx, "KV_PRICES")
		if err == nil && st.CachedInfo().State.Msgs != prices {
			err = fmt.Errorf("it has %d of %d prices", st.CachedInfo().State.Msgs, prices)
		}
		return err
	})
}

// each calls do for all sites, some at a time. It makes no more calls after an error.
func each(ctx context.Context, fleet []*site, do func(*site) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	const workers = 64
	var running sync.WaitGroup
	for first := range workers {
		running.Go(func() {
			for i := first; i < len(fleet) && ctx.Err() == nil; i += workers {
				if err := do(fleet[i]); err != nil {
					fail(fmt.Errorf("%s: %w", fleet[i].Name, err))
				}
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// ownAddress gives a site its own address on loopback, because a hub limits the handshakes from each address.
type ownAddress struct {
	network.Network
	ip net.IP
}

func (a ownAddress) Dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: a.ip}}
	return dialer.DialContext(ctx, "tcp", addr)
}

func (a ownAddress) ListenPacket(string, string) (net.PacketConn, error) {
	return net.ListenPacket("udp4", net.JoinHostPort(a.ip.String(), "0"))
}

func (a ownAddress) DialPacket(netip.AddrPort) (net.PacketConn, error) { return a.ListenPacket("", "") }

// sparseDisk takes no space for the zeros of a new log, which are 6 MB for each site.
type sparseDisk struct{ vfs.Disk }

func (sparseDisk) InMemory(string) bool { return false }

func (d sparseDisk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.Disk.Open(name, create)
	if err != nil {
		return nil, err
	}
	return sparseFile{f}, nil
}

type sparseFile struct{ vfs.File }

func (f sparseFile) Preallocate(size int64) error {
	if had, err := f.Size(); err != nil || had >= size {
		return err
	}
	return f.Truncate(size)
}

func (f sparseFile) WriteAt(p []byte, off int64) (int, error) {
	if isZero(p) && f.hasZeros(len(p), off) {
		return len(p), nil
	}
	return f.File.WriteAt(p, off)
}

func (f sparseFile) hasZeros(n int, off int64) bool {
	block := make([]byte, 16<<10)
	for done := 0; done < n; done += len(block) {
		part := block[:min(len(block), n-done)]
		if _, err := f.ReadAt(part, off+int64(done)); err != nil || !isZero(part) {
			return false
		}
	}
	return true
}

func isZero(p []byte) bool { return bytes.Count(p, []byte{0}) == len(p) }
