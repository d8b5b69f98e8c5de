//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/storage/vfs"
	"petiole/test/faults/rig"
)

// site is an edge in this process, with a till. It starts as in package leaf, which offers no other disk or network.
type site struct {
	Name, Token string // as `hub invite --json` prints them

	store, password string
	address         net.IP
	offline         *atomic.Bool // as in [line]
	sales           int
	node            *node.Node // nil while it is stopped
	stopJoining     func()
}

func (s *site) prepare(number int, stores, password string, offline *atomic.Bool) {
	s.store, s.password, s.offline = filepath.Join(stores, s.Name), password, offline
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
	edge.Machine = node.Machine{Disk: sparseDisk{vfs.OSDisk}, Network: line{network.System, s.address, s.offline}}
	edge.Hooks = func(n *node.Node) node.Hooks {
		link = uplink.New(n)
		return link.Hooks()
	}
	cfg, _ := s.load() // it cannot fail
	node, err := node.Start(edge, cfg, slog.New(slog.DiscardHandler))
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
func (s *site) checkPrices() error { return s.checkStream("KV_PRICES", prices) }

// checkStream fails unless the site has the stream, with that many messages.
func (s *site) checkStream(name string, want uint64) error {
	return s.till(func(ctx context.Context, js jetstream.JetStream) error {
		st, err := js.Stream(ctx, name)
		if err == nil && st.CachedInfo().State.Msgs != want {
			err = fmt.Errorf("%s has %d of %d messages", name, st.CachedInfo().State.Msgs, want)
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
