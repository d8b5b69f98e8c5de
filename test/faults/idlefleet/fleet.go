//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/leaf"
	"petiole/test/faults/rig"
)

// shop is an invited edge with its own store, inside this process. Its client subscribes to all
// subjects, and answers each request with the shop's name.
type shop struct {
	Name, Token string // the edge's name and invitation token, as `hub invite --json` prints them

	stop func() error // nil until the edge runs
	nc   *nats.Conn

	mu    sync.Mutex
	ready bool     // true once a broadcast on the subject probeNews has arrived
	heard []string // subject and payload of each received message whose payload is not empty
}

// probeNews is the subject on which the hub's client broadcasts until each shop has received a
// message.
const probeNews = "news.probe"

// start joins the hub, starts the edge and connects the client.
func (sh *shop) start(ctx context.Context, s *rig.Site) error {
	dir := filepath.Join(s.Dir, sh.Name)
	if _, err := rig.Output(ctx, s.Programs.Edge, "join", sh.Token, "-sd", dir); err != nil {
		return err
	}
	l, err := leaf.New(leaf.Config{StoreDir: dir})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	select {
	case err := <-ended:
		cancel()
		return errors.Join(errors.New("the edge ended before it was ready"), err)
	case <-l.Ready():
	}
	sh.stop = func() error { cancel(); return <-ended }
	sh.nc, err = nats.Connect("", nats.InProcessServer(l), nats.Timeout(rig.StartTimeout), nats.NoReconnect())
	if err != nil {
		return err
	}
	_, err = sh.nc.Subscribe(">", sh.receive)
	return err
}

func (sh *shop) receive(m *nats.Msg) {
	if strings.HasPrefix(m.Subject, "$") || strings.HasPrefix(m.Subject, "_") { // ignore advisories and replies
		return
	}
	sh.mu.Lock()
	sh.ready = sh.ready || m.Subject == probeNews
	if len(m.Data) > 0 {
		sh.heard = append(sh.heard, m.Subject+" "+string(m.Data))
	}
	sh.mu.Unlock()
	if m.Reply != "" {
		_ = m.Respond([]byte(sh.Name)) // ignore the error: the requester notices a missing response
	}
}

// eachShop calls fn for all shops, a few at a time. It makes no more calls after an error.
func eachShop(ctx context.Context, shops []*shop, fn func(*shop) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	for part := range slices.Chunk(shops, len(shops)/8+1) {
		wg.Go(func() {
			for _, sh := range part {
				if ctx.Err() != nil {
					return
				}
				if err := fn(sh); err != nil {
					fail(fmt.Errorf("%s: %w", sh.Name, err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// openShops invites n edges with the given plan, and starts them. The caller must call closeShops,
// also after an error.
func openShops(ctx context.Context, s *rig.Site, n int, plan ...string) ([]*shop, error) {
	out, err := s.HubCommand(ctx, append([]string{"invite", "store", "--count", strconv.Itoa(n), "--url", s.LinkAddr, "--json"}, plan...)...)
	if err != nil {
		return nil, err
	}
	var issued struct{ Invitations []*shop }
	if err := json.Unmarshal([]byte(out), &issued); err != nil {
		return nil, fmt.Errorf("the output of hub invite: %w", err)
	}
	shops := issued.Invitations
	if len(shops) != n {
		return nil, fmt.Errorf("hub invite printed %d of %d invitations", len(shops), n)
	}
	return shops, eachShop(ctx, shops, func(sh *shop) error { return sh.start(ctx, s) })
}

func closeShops(shops []*shop) (err error) {
	for _, sh := range shops {
		if sh.stop != nil {
			err = errors.Join(err, sh.stop())
		}
	}
	return err
}

// fleet runs the case "fleet": it invites many edges, and checks that requests, broadcasts and
// changed plans reach them.
func (o options) fleet(ctx context.Context, s *rig.Site) (err error) {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	shops, err := openShops(ctx, s, o.invited, "--prefix", "{name}", "--export", "pos.>=SALES", "--up", "alarm.>", "--down", "cmd.>", "--broadcast", "news.>")
	defer func() { err = errors.Join(err, closeShops(shops)) }()
	if err != nil {
		return err
	}
	hub, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer hub.Close()
	if err := awaitShops(ctx, hub, shops); err != nil {
		return err
	}
	if err := address(ctx, hub, shops); err != nil {
		return err
	}
	return o.changePlan(ctx, s, hub, shops)
}

// awaitShops returns when commands and broadcasts reach every shop.
func awaitShops(ctx context.Context, hub *nats.Conn, shops []*shop) error {
	if err := eachShop(ctx, shops, func(sh *shop) error { return rig.AwaitResponder(ctx, hub, sh.Name+".cmd.probe") }); err != nil {
		return err
	}
	return rig.Retry(ctx, func(context.Context) error {
		for _, sh := range shops {
			sh.mu.Lock()
			ready := sh.ready
			sh.mu.Unlock()
			if !ready {
				return errors.Join(fmt.Errorf("%s has received no broadcast", sh.Name), hub.Publish(probeNews, nil))
			}
		}
		return nil
	})
}

// address sends one request to each shop and one broadcast, and checks what each shop has received.
func address(ctx context.Context, hub *nats.Conn, shops []*shop) error {
	ask := func(sh *shop, command, data string) error {
		m, err := hub.Request(sh.Name+".cmd."+command, []byte(data), rig.Patience)
		if err == nil && string(m.Data) != sh.Name {
			err = fmt.Errorf("its request was answered by %q", m.Data)
		}
		return err
	}
	if err := eachShop(ctx, shops, func(sh *shop) error { return ask(sh, "open", sh.Name) }); err != nil {
		return err
	}
	if err := hub.Publish("news.today", []byte("sale")); err != nil {
		return err
	}
	err := eachShop(ctx, shops, func(sh *shop) error {
		// Send one more request. A link keeps the order of messages, so all earlier messages have
		// arrived when this one is answered.
		if err := ask(sh, "probe", ""); err != nil {
			return err
		}
		sh.mu.Lock()
		defer sh.mu.Unlock()
		if want := []string{"cmd.open " + sh.Name, "news.today sale"}; !slices.Equal(sh.heard, want) {
			return fmt.Errorf("received %q, want %q", sh.heard, want)
		}
		return nil
	})
	if err == nil {
		fmt.Printf("  each of %d invited edges received its own request and the broadcast, once\n", len(shops))
	}
	return err
}

// changePlan changes the settings (plan) that the hub gives to all shops: it adds a live subject
// and an export. It measures how soon the live subject works. The new export makes each shop
// restart its link.
func (o options) changePlan(ctx context.Context, s *rig.Site, hub *nats.Conn, shops []*shop) error {
	began := time.Now()
	if _, err := s.HubCommand(ctx, "edges", "set", "store-*", "--down", "price.>", "--export", "stock.>=STOCK"); err != nil {
		return err
	}
	if err := eachShop(ctx, shops, func(sh *shop) error { return rig.AwaitResponder(ctx, hub, sh.Name+".price.probe") }); err != nil {
		return err
	}
	took, most := time.Since(began), 10*time.Second
	if o.short {
		most = rig.Allow(most, s.Programs.Hub).Round(time.Second)
	}
	return limit(fmt.Sprintf("a changed plan works at %d edges after", len(shops)), took.Seconds(), most.Seconds(), "s")
}
