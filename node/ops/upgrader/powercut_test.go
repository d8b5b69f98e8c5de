package upgrader_test

import (
	"flag"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/simfs"
	"petiole/node/ops/launcher"
	"petiole/test/scenario"
)

var seeds = flag.Uint64("seeds", 10, "how many outcomes of each power cut to try")

// A machine has the disk of a shop, and perhaps a server on it.
type machine interface {
	// watch calls before at each of the upgrade's changes to the disk. If that returns true, the power fails.
	watch(before func() bool)
	restart()
	reboot()
}

// cutAt upgrades a shop from one release to the next, and cuts the power at the nth file call. It
// reports whether there was such a call.
func cutAt(s *shop, m machine, n int32) bool {
	defer func() { s.stop() }()
	var calls atomic.Int32
	run := func(until func() bool) {
		for range 100 {
			time.Sleep(time.Second)
			synctest.Wait()
			switch {
			case until():
				return
			case s.hasExited():
				m.restart()
			case s.Status().State == fleet.UpgradeFailed:
				s.want("2.0.0", fleet.UpgradeFailed, "lost power")
				s.send()
			}
		}
		s.t.Fatalf("cut %d: the upgrade stays at %+v", n, s.Status())
	}
	done := func() bool { return s.Status().State == fleet.UpgradeDone }

	s.start()
	s.upgradeTo("2.0.0")
	m.watch(func() bool { return calls.Add(1) == n })
	s.offer("3.0.0")
	run(func() bool { return calls.Load() >= n || done() })
	m.reboot()
	// A confirmed program may have written what no earlier one can read.
	if s.running < s.confirmed || s.trial != nil {
		s.t.Fatalf("cut %d: %s starts (trial: %v), and %s was confirmed", n, s.running, s.trial, s.confirmed)
	}
	if missing := s.Status().Missing; missing != "" || s.store.Version() != s.running {
		s.t.Fatalf("cut %d: %s runs, %s is recorded, and %q is missing", n, s.running, s.store.Version(), missing)
	}
	run(done)
	s.want("3.0.0", fleet.UpgradeDone, "")
	if len(s.files()) != 2 {
		s.t.Errorf("cut %d leaves %q", n, s.files())
	}
	return calls.Load() >= n
}

// eachCut calls try for each file call of an upgrade, and once for the time after the last.
func eachCut(t *testing.T, try func(n int32) bool) {
	n := int32(1)
	for try(n) && !t.Failed() {
		n++
	}
	t.Logf("%d cuts", n)
	if n < 30 {
		t.Error("the upgrade's file calls were not seen")
	}
}

// bareDisk has no server, and is fast enough for many seeds.
type bareDisk struct{ *shop }

func (d bareDisk) restart() { d.start() }
func (d bareDisk) reboot()  { d.powerCut(); d.start() }

func (d bareDisk) watch(before func() bool) {
	off := false
	d.disk.SetHook(func(simfs.Op, string) error {
		off = off || before()
		if off {
			return simfs.ErrPowerOff
		}
		return nil
	})
}

func TestPowerCutLeavesAProgram(t *testing.T) {
	eachCut(t, func(n int32) (reached bool) {
		for seed := range *seeds {
			synctest.Test(t, func(t *testing.T) {
				s := newShop(t, seed)
				reached = cutAt(s, bareDisk{s}, n)
			})
		}
		return reached
	})
}

// server is a real edge on the shop's disk. It acknowledges a message before each file call.
type server struct {
	*shop
	site  *scenario.Site
	edge  *scenario.Machine
	js    nats.JetStreamContext
	acked []uint64
	off   bool
}

func (v *server) watch(before func() bool) {
	v.open()
	_, err := v.js.AddStream(&nats.StreamConfig{Name: "SALES"})
	v.must(err)
	disk := v.edge.Disk
	disk.Logs.SetHook(func(_ simfs.Op, name string) error {
		if !strings.HasPrefix(disk.Rel(name), launcher.Dir) || v.off {
			return nil
		}
		if v.edge.Node() != nil {
			ack, err := v.js.Publish("SALES", fmt.Append(nil, len(v.acked)))
			if err != nil {
				v.t.Error(err)
				return err
			}
			v.acked = append(v.acked, ack.Sequence)
		}
		v.off = before()
		if v.off {
			disk.End(true)
		}
		return nil
	})
}

func (v *server) open() {
	v.edge.Start()
	var err error
	v.js, err = v.site.Connect(v.edge, nats.NoReconnect()).JetStream()
	v.must(err)
}

func (v *server) restart() {
	v.edge.Stop()
	v.launch()
	if !v.off {
		v.open()
		v.serve()
	}
}

func (v *server) reboot() {
	v.stop()
	if v.edge.Node() != nil {
		v.edge.PowerCut()
	} else {
		var err error
		v.edge.Disk, err = v.edge.Disk.Reboot()
		v.must(err)
	}
	v.store.FS, v.off = v.edge.Disk, false
	v.boots++
	v.restart()
	v.checkMessages()
}

func (v *server) checkMessages() {
	for i, seq := range v.acked {
		if m, err := v.js.GetMsg("SALES", seq); err != nil || string(m.Data) != fmt.Sprint(i) {
			v.t.Fatalf("acknowledged message %d: %v, %v", seq, m, err)
		}
	}
}

func TestPowerCutLosesNoMessage(t *testing.T) {
	effort.Long(t)
	if testing.Short() {
		t.Skip("starts an edge more than a hundred times")
	}
	eachCut(t, func(n int32) (reached bool) {
		scenario.Run(t, uint64(n), func(at *scenario.Site) {
			v := &server{shop: newShop(at.T, 0), site: at, edge: at.AddEdge("shop")}
			v.edge.Configure("", "")
			v.store = launcher.Store{FS: v.edge.Disk, Root: v.edge.Disk.Dir}
			reached = cutAt(v.shop, v, n)
			v.checkMessages()
		})
		return reached
	})
}
