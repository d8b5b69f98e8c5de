package upgrade_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simfs"
	"petiole/internal/testkit/simnet/simtransport"
	"petiole/sync/auth"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/upgrade"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// connect links an edge to a hub. If open is nil, the hub is too old for upgrades.
func connect(t *testing.T, open upgrade.Opener, drive func(*upgrade.Hub)) *upgrade.Edge {
	net, e := simtransport.New(), &upgrade.Edge{}
	net.SetDelay(10 * time.Millisecond)
	hub := must(link.NewHub(link.HubOptions{
		Config:  link.HubConfig{Listen: "127.0.0.1:7423", TLS: auth.ServerTLS{Dir: t.TempDir()}, Users: []auth.User{{Name: "edge", Password: "pw"}}},
		Targets: linktest.NewTargets(), Transport: net,
		Services: []func(*session.Session, *auth.Identity){func(s *session.Session, _ *auth.Identity) {
			if open != nil {
				upgrade.Serve(s, false, open, drive)
			}
		}},
	}))
	must(0, hub.Start())
	edge := must(link.NewEdge(link.EdgeOptions{
		Config: link.EdgeConfig{URLs: []string{"quic://127.0.0.1:7423"}, Auth: auth.Login{User: "edge", Password: "pw"}, TLS: auth.ClientTLS{Pinned: hub.Fingerprint()}},
		Device: linktest.Device(t), Sources: linktest.NewSources("S", linktest.NewStream(1)), States: linktest.NewStates(), Transport: net,
		Services: []func(*session.Session){func(s *session.Session) { e.Attach(s, func() *fleet.Budget { return nil }, func(upgrade.Order) {}) }},
	}))
	edge.Start()
	t.Cleanup(func() {
		if n := edge.Status().Connects; n != 1 {
			t.Errorf("%d connections", n)
		}
		edge.Close()
		hub.Close()
		time.Sleep(time.Minute) // sleeping goroutines must end before the clock stops
	})
	return e
}

// serving returns an opener that has these contents one after another, and then keeps the last.
func serving(contents ...[]byte) upgrade.Opener {
	var calls atomic.Int32
	return func(context.Context, [sha256.Size]byte) (io.ReadCloser, error) {
		content := contents[min(int(calls.Add(1)), len(contents))-1]
		if content == nil {
			return nil, errors.New("not now")
		}
		return io.NopCloser(bytes.NewReader(content)), nil
	}
}

func TestFetch(t *testing.T) {
	program := bytes.Repeat([]byte("0123456789"), 30_000)
	changed := slices.Concat([]byte("x"), program[1:])
	for name, c := range map[string]struct {
		has  []byte
		open upgrade.Opener
		room int64
		want error
	}{
		"from nothing":        {open: serving(program)},
		"complete":            {has: program},
		"too long a file":     {has: slices.Concat(program, program)},
		"a damaged beginning": {has: changed, open: serving(program)},
		"a hub that falters":  {open: serving(nil, program[:10_000], nil, program)},
		"a changed byte":      {open: serving(changed), want: upgrade.ErrChecksum},
		"more than is signed": {open: serving(slices.Concat(program, program)), want: upgrade.ErrChecksum},
		"a full disk":         {open: serving(program), room: 100_000, want: syscall.ENOSPC},
		"an older hub":        {want: context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				e, disk := connect(t, c.open, func(*upgrade.Hub) {}), simfs.New(1)
				time.Sleep(time.Second)
				disk.SetContents("/f", c.has)
				if c.room > 0 {
					disk.SetCapacity(c.room)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				err := e.Fetch(ctx, must(disk.Open("/f", true)), sha256.Sum256(program), int64(len(program)))
				if got := disk.Contents("/f"); !errors.Is(err, c.want) || len(got) > len(program) {
					t.Errorf("%v with %d bytes, want %v", err, len(got), c.want)
				}
				if err == nil && !bytes.Equal(disk.PowerCut().Contents("/f"), program) {
					t.Error("the program is not durable")
				}
			})
		})
	}
}

// Requests that are given up at once reach the hub together with the one that counts.
func TestFetchAfterAbandonedRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		program := []byte("program")
		e, f := connect(t, serving(program), func(*upgrade.Hub) {}), must(simfs.New(1).Open("/f", true))
		time.Sleep(time.Second)
		fetch := func(ctx context.Context) error { return e.Fetch(ctx, f, sha256.Sum256(program), int64(len(program))) }
		for range 10 {
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				synctest.Wait()
				cancel()
			}()
			if fetch(ctx) == nil {
				t.Fatal("the program has arrived in no time")
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := fetch(ctx); err != nil {
			t.Error(err)
		}
	})
}

func TestGoNeedsAReadyEdge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		hubs := make(chan *upgrade.Hub, 1)
		e := connect(t, serving(nil), func(h *upgrade.Hub) { hubs <- h })
		h := <-hubs
		hours, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if e.AwaitGo(hours, "1") == nil || h.Go(t.Context(), "1") == nil || h.Status().State != fleet.UpgradeWaiting {
			t.Errorf("after its hours: %+v", h.Status())
		}
		went := make(chan error)
		go func() { went <- e.AwaitGo(t.Context(), "2") }()
		if h.Go(t.Context(), "1") == nil {
			t.Error("the edge takes the turn of another order")
		}
		if err := errors.Join(h.Go(t.Context(), "2"), <-went); err != nil || h.Status().State != fleet.UpgradeTrying {
			t.Errorf("%v, %+v", err, h.Status())
		}
	})
}
