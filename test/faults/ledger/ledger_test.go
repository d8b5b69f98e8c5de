package ledger

import (
	"bytes"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/bubble"
	"petiole/sync/transfer"
)

var (
	flagSeeds = flag.Uint64("seeds", 12, "how many seeds to simulate")
	flagFirst = flag.Uint64("first", 0, "the first seed")
)

// steps is the number of random actions that are performed for each seed.
const steps = 20

func TestLedger(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // collect less often: the live heap is small, but the test makes much garbage
	n := *flagSeeds
	if testing.Short() {
		n = min(n, 3)
	}
	for seed := *flagFirst; seed < *flagFirst+n; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := simulate(t, seed); err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
		})
		if (seed+1)%100 == 0 {
			t.Logf("done with seed %d", seed)
		}
	}
}

// These seeds have found faults that few others reach.
func TestRareSeeds(t *testing.T) {
	for seed, what := range map[uint64]string{
		524:  "a small loss on a link with sparse traffic",
		1361: "a deleted bucket with unacknowledged messages",
		1411: "damage at the hub, and then its export is removed",
	} {
		if err := simulate(t, seed); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// simulate runs the simulation for one random seed. Its error lists the actions that were
// performed.
func simulate(t *testing.T, seed uint64) (err error) {
	root, err := os.MkdirTemp("/dev/shm", "petiole-ledger-") // use a file system in memory, where syncs take no time
	if err != nil {
		root, err = t.TempDir(), nil
	}
	defer os.RemoveAll(root)
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: root, log: slog.New(slog.DiscardHandler)}
		if *flagSeeds == 1 {
			s.log = slog.New(slog.NewTextHandler(t.Output(), nil))
		}
		r := &run{site: s, rng: rand.New(rand.NewPCG(seed, 1)), model: newModel()}
		defer func() {
			switch p := recover().(type) {
			case nil:
			case failure:
				err = fmt.Errorf("%w\n%s", p.error, strings.Join(r.trace, "\n"))
			default:
				panic(p)
			}
			s.stopEdge()
			s.stopHub()
			time.Sleep(time.Minute) // wait for sleeping goroutines to end: the simulated clock stops when the test returns
		}()
		s.hub.dir, s.edge.dir, s.exports = s.newDir(), s.newDir(), r.configure("a>A", "b>B", "xy>X")
		s.hub.damaged = map[int]string{}
		s.startHub()
		s.startEdge()
		r.verify()
		if seed%3 == 0 { // the first call only backs the edge up; without this early backup, few seeds would get to a restore
			r.restoreEdge()
		}
		for range steps {
			r.step()
		}
		r.note("let everything arrive")
		r.removal = fleet.Dropped
		if r.cut(false); r.blocked.Load() {
			r.toggleHubDisk()
		}
		if r.pause != notPaused {
			r.togglePause()
		}
		r.verify()
	})
	return err
}

// The hub hears of a loss even if the export was removed long before the edge links again.
func TestLossOfRemovedExport(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: t.TempDir(), log: slog.New(slog.DiscardHandler)}
		r := &run{site: s, rng: rand.New(rand.NewPCG(1, 1)), model: newModel()}
		defer time.Sleep(time.Minute)
		defer s.stopHub()
		defer s.stopEdge()
		s.hub.dir, s.edge.dir, s.exports = s.newDir(), s.newDir(), r.configure("xy>X")
		s.startHub()
		s.cut(true)
		s.startEdge()
		r.send("x", false)
		s.stopLink()
		s.exports = r.configure()
		s.startLink()
		s.stopEdge()
		s.stopHub()
		time.Sleep(72 * time.Hour)
		s.startHub()
		s.cut(false)
		s.startEdge()
		s.settle()
		if e := r.atHub(); sum(e.Exports).Lost[fleet.Unexported].Msgs != 1 || !e.Act {
			t.Errorf("%+v", e)
		}
	})
}

// An edge counts what the hub has lost to damage, also after a restart without a link, and until a
// restore brings the messages back.
func TestEdgeKnowsHubDamage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: t.TempDir(), log: slog.New(slog.DiscardHandler)}
		r := &run{site: s, rng: rand.New(rand.NewPCG(1, 1)), model: newModel()}
		defer time.Sleep(time.Minute)
		defer s.stopHub()
		defer s.stopEdge()
		s.hub.dir, s.edge.dir, s.exports, s.hub.damaged = s.newDir(), s.newDir(), r.configure("a>A"), map[int]string{}
		s.startHub()
		s.startEdge()
		r.send("a", false)
		r.send("a", false)
		r.verify()
		r.restoreHub() // the first call makes the backup
		for _, c := range []struct {
			what string
			do   func()
			lost uint64
		}{
			{"damage", func() { r.damageAtHub() }, 1},
			{"a restart", func() { s.cut(true); s.killEdge() }, 1},
			{"a restore", func() { s.cut(false); r.restoreHub() }, 0},
		} {
			c.do()
			r.verify()
			if l := sum(s.link.Fleet().Exports); l.Lost[fleet.HubDamaged].Msgs != c.lost || l.Acknowledged() != 2 || l.Recent(time.Now()) != (c.lost > 0) {
				t.Errorf("after %s: %s", c.what, describe(&l))
			}
		}
	})
}

// The damage of a removed export stays listed when the edge is replaced.
func TestDamageOutlivesHardware(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: t.TempDir(), log: slog.New(slog.DiscardHandler)}
		r := &run{site: s, rng: rand.New(rand.NewPCG(1, 1)), model: newModel()}
		defer time.Sleep(time.Minute)
		defer s.stopHub()
		defer s.stopEdge()
		s.hub.dir, s.edge.dir, s.exports, s.hub.damaged = s.newDir(), s.newDir(), r.configure("a>A"), map[int]string{}
		s.startHub()
		s.startEdge()
		r.send("a", false)
		r.verify()
		r.damageAtHub()
		r.verify()
		s.stopLink()
		s.exports = r.configure()
		s.startLink()
		r.verify()
		r.replace()
		if l := sum(r.atHub().Exports); l.Lost[fleet.HubDamaged].Msgs != 1 {
			t.Error(describe(&l))
		}
	})
}

// Damage that takes the export's position too counts once, and spares later messages.
func TestHubLosesFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: t.TempDir(), log: slog.New(slog.DiscardHandler)}
		r := &run{site: s, rng: rand.New(rand.NewPCG(1, 1)), model: newModel()}
		defer time.Sleep(time.Minute)
		defer s.stopHub()
		defer s.stopEdge()
		s.hub.dir, s.edge.dir, s.exports = s.newDir(), s.newDir(), []transfer.Export{{Stream: "RING", To: "R"}}
		s.startHub()
		s.startEdge()
		for range 10 { // RING keeps six
			r.send("r", false)
			time.Sleep(time.Second)
		}
		s.stopHub()
		for _, path := range must(filepath.Glob(filepath.Join(s.hub.dir, "streams", "*", "msgs.db"))) {
			if bytes.Contains(must(os.ReadFile(path)), payload(1, false)) {
				check(os.Remove(path))
			}
		}
		s.startHub()
		s.settle()
		r.send("r", false)
		s.settle()
		st, _ := s.hub.engine.Stream("R")
		for _, l := range []fleet.Ledger{sum(r.atHub().Exports), sum(s.link.Fleet().Exports)} {
			if has := st.State().Msgs; l.Stored != has || l.Lost.Total().Msgs != 11-has {
				t.Errorf("the hub has %d messages, and a ledger %s", has, describe(&l))
			}
		}
	})
}

// A paused export still captures its subjects after its stream was deleted.
func TestPausedExportKeepsCapturing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{root: t.TempDir(), log: slog.New(slog.DiscardHandler), pause: bySchedule}
		r := &run{site: s, rng: rand.New(rand.NewPCG(1, 1)), model: newModel()}
		defer time.Sleep(time.Minute)
		defer s.stopHub()
		defer s.stopEdge()
		s.hub.dir, s.edge.dir, s.exports = s.newDir(), s.newDir(), r.configure("a>A")
		s.startHub()
		s.startEdge()
		for range 4 { // more batches than the export reads ahead
			r.send("a", false)
			s.settle()
		}
		r.request("$JS.API.STREAM.DELETE.EXPORT_A", nil)
		s.settle()
		if _, err := s.client.Request("a", payload(0, false), time.Minute); err != nil {
			t.Error(err)
		}
	})
}
