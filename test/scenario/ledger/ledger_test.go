package ledger

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/storetest"
	"petiole/sync/transfer"
)

var (
	flagSeeds = flag.Uint64("seeds", effort.Pick[uint64](3, 8), "how many seeds to simulate")
	flagFirst = flag.Uint64("first", 0, "the first seed")
)

// steps is the number of random actions that are performed for each seed.
const steps = 20

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // collect less often: the live heap is small, but the tests make much garbage
	os.Exit(storetest.RunInMemory(m))
}

func TestLedger(t *testing.T) {
	n := *flagSeeds
	if testing.Short() {
		n = min(n, 3)
	}
	for seed := *flagFirst; seed < *flagFirst+n; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, seed)
		})
		if (seed+1)%100 == 0 {
			t.Logf("done with seed %d", seed)
		}
	}
}

// These seeds have found faults that few others reach.
func TestRareSeeds(t *testing.T) {
	effort.Long(t)
	for seed, what := range map[uint64]string{
		524:  "a small loss on a link with sparse traffic",
		1087: "exports are merged during a pause, and then the edge is replaced",
		1361: "a deleted bucket with unacknowledged messages",
		1411: "damage at the hub, and then its export is removed",
		1459: "a rejected message is stored after the hub's stream is deleted",
	} {
		t.Run(what, func(t *testing.T) { simulate(t, seed) })
	}
}

// simulate runs the simulation for one random seed. If that fails, it lists the actions.
func simulate(t *testing.T, seed uint64) {
	script(t, seed, func(t *testing.T, r *run) {
		defer func() {
			switch p := recover().(type) {
			case nil:
			case failure:
				t.Errorf("seed %d: %v\n%s", seed, p.error, strings.Join(r.trace, "\n"))
			default:
				panic(p)
			}
		}()
		r.open(r.configure("a>A", "b>B", "xy>X")...)
		r.verify()
		if seed%3 == 0 { // the first call only backs the edge up; without this early backup, few seeds would get to a restore
			r.restoreEdge()
		}
		for range steps {
			r.step()
		}
		r.note("let everything arrive")
		r.removal = fleet.Dropped
		if r.cut(false); r.blocked {
			r.toggleRights()
		}
		if r.pause != notPaused {
			r.togglePause()
		}
		r.verify()
	})
}

// The hub hears of a loss even if the export was removed long before the edge links again.
func TestLossOfRemovedExport(t *testing.T) {
	script(t, 1, func(t *testing.T, r *run) {
		r.open()
		r.cut(true)
		r.exports = r.configure("xy>X")
		r.reload()
		r.send("x", false)
		r.exports = r.configure()
		r.reload()
		r.edge.Stop()
		r.hub.Stop()
		time.Sleep(72 * time.Hour)
		r.hub.Start()
		r.cut(false)
		r.startEdge()
		r.settle()
		if e := r.atHub(); sum(e.Exports).Lost[fleet.Unexported].Msgs != 1 || !e.Act {
			t.Errorf("%+v", e)
		}
	})
}

// An edge counts what the hub has lost to damage, also after a restart without a link, and until a
// restore brings the messages back.
func TestEdgeKnowsHubDamage(t *testing.T) {
	script(t, 1, func(t *testing.T, r *run) {
		r.open(r.configure("a>A")...)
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
			{"a restart", func() { r.cut(true); r.killEdge() }, 1},
			{"a restore", func() { r.cut(false); r.restoreHub() }, 0},
		} {
			c.do()
			r.verify()
			if l := sum(r.page().Exports); l.Lost[fleet.HubDamaged].Msgs != c.lost || l.Acknowledged() != 2 || l.Recent(time.Now()) != (c.lost > 0) {
				t.Errorf("after %s: %s", c.what, describe(&l))
			}
		}
	})
}

// The damage of a removed export stays listed when the edge is replaced.
func TestDamageOutlivesHardware(t *testing.T) {
	script(t, 1, func(t *testing.T, r *run) {
		r.open(r.configure("a>A")...)
		r.send("a", false)
		r.verify()
		r.damageAtHub()
		r.verify()
		r.exports = r.configure()
		r.reload()
		r.verify()
		r.replace()
		if l := sum(r.atHub().Exports); l.Lost[fleet.HubDamaged].Msgs != 1 {
			t.Error(describe(&l))
		}
	})
}

// Damage that takes the export's position too counts once, and spares later messages.
func TestHubLosesFile(t *testing.T) {
	script(t, 1, func(t *testing.T, r *run) {
		r.open(transfer.Export{Stream: "RING", To: "R"})
		for range 10 { // RING keeps six
			r.send("r", false)
			time.Sleep(time.Second)
		}
		r.loseFile()
		r.settle()
		r.send("r", false)
		r.settle()
		st, _ := r.hub.stream("R")
		for _, l := range []fleet.Ledger{sum(r.atHub().Exports), sum(r.page().Exports)} {
			if has := st.State().Msgs; l.Stored != has || l.Lost.Total().Msgs != 11-has {
				t.Errorf("the hub has %d messages, and a ledger %s", has, describe(&l))
			}
		}
	})
}

// A paused export still captures its subjects after its stream was deleted.
func TestPausedExportKeepsCapturing(t *testing.T) {
	script(t, 1, func(t *testing.T, r *run) {
		r.pause = bySchedule
		r.open(r.configure("a>A")...)
		for range 4 { // more batches than the export reads ahead
			r.send("a", false)
			r.settle()
		}
		r.request("$JS.API.STREAM.DELETE.EXPORT_A", nil)
		r.settle()
		if _, err := r.edge.client().Request("a", payload(0, false), time.Minute); err != nil {
			t.Error(err)
		}
	})
}
