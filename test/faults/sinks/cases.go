//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/transfertest"
	"petiole/test/faults/rig"
)

// inRounds sells everything in equal parts, with a fault during each but the last.
func (w *world) inRounds(faults ...func(leader *rig.Node)) {
	parts := w.rounds*len(faults) + 1
	for i := range parts - 1 {
		leader := w.leader()
		w.sell(100*float64(i+1)/float64(parts), func() {
			w.arrive()
			w.must(rig.Pause(w.ctx, rand.N(100*time.Millisecond))) // the table's commit falls into this time
			faults[i%len(faults)](leader)
		})
	}
	w.sell(100)
}

func (w *world) kill(n *rig.Node) {
	n.Kill()
	w.must(w.hub.Start(n))
}

// killAll kills hub and database. A commit that waits in the paused database loses its reply.
func killAll(w *world) {
	w.inRounds(
		func(*rig.Node) { w.server.Pause() },
		func(n *rig.Node) {
			w.kill(n)
			w.server.Resume()
		},
		w.kill,
		func(*rig.Node) {
			w.server.Crash()
			w.must(w.server.Start())
		},
	)
	w.verifyWith(nil)
	w.succeed("status", "--check")
}

// changeLeaders kills and pauses leaders. A paused one wakes with rows that its successor has written.
func changeLeaders(w *world) {
	w.inRounds(w.kill, func(old *rig.Node) {
		w.must(old.Halt())
		w.await(func() error {
			for _, n := range w.hub.Others(old) {
				if s, _ := w.status(n, files); s.Writer && s.Sequence == uint64(w.sold) {
					return nil
				}
			}
			return fmt.Errorf("no node has taken over from %s", old.Name)
		})
		w.must(old.Signal(syscall.SIGCONT))
	})
	w.verifyWith(nil)
}

// hangDatabase shows that nothing waits for a database that hangs.
func hangDatabase(w *world) {
	w.sell(30)
	w.verify()
	w.server.Pause()
	w.sell(60)
	w.settle(files)
	w.says(w.node(), "does not answer", table)
	w.purge()
	w.deleteStream() // the shops fill it again
	w.sell(90)
	w.settle(files)
	w.restart(w.node().More)
	w.server.Resume()
	w.sell(100)
	w.missed = anyGaps
	w.verify()
}

// restoreHub restores one backup twice. The shops send again what came after it, in another order.
func restoreHub(w *world) {
	backup := filepath.Join(w.dir, "backup")
	w.sell(25)
	w.arrive()
	w.succeed("storage", "backup", backup)
	w.sell(50)
	w.verify()
	for i, percent := range []float64{75, 100} {
		w.node().Kill()
		w.sell(percent)
		w.must(os.RemoveAll(w.node().Store))
		w.succeed("storage", "restore", backup)
		w.must(w.hub.Start(w.node()))
		w.verifyWith(map[string]int{"restore": 2 * (i + 1)})
	}
	w.reports("was restored", table, files)
	w.says(w.node(), "repeats", table, files)
}

// restoreStream restores the stream alone, and then lets the shops recreate it.
func restoreStream(w *world) {
	w.sell(25)
	w.arrive()
	backup, err := transfertest.Take(w.connect(w.node().URL()), stream, nil)
	w.must(err)
	w.sell(50)
	w.verify()
	usual := w.node().More
	w.restart(w.sinksBlock(stream)) // keeps the shops away
	w.deleteStream()
	_, err = backup.Restore(w.connect(w.node().URL()))
	w.must(err)
	w.reports("went back", table, files)
	w.restart(usual)
	w.sell(75)
	w.verify()

	w.deleteStream()
	w.sell(100)
	w.verifyWith(map[string]int{"restore": 4})
	w.reports("recreated", table, files)
}

// restoreDestinations restores database and directory under the running hub, and then the table alone.
func restoreDestinations(w *world) {
	w.sell(20)
	w.verify()
	dump, err := w.server.Run("", "pg_dump", "--format=custom", w.database)
	w.must(err)
	restore := func(args ...string) {
		_, err := w.server.Run(dump, "pg_restore", append(args, "--single-transaction", "--dbname", w.database)...)
		w.must(err)
	}
	w.must(os.CopyFS(w.out+".copy", os.DirFS(w.out)))
	w.sell(40)
	w.verify()
	restore("--clean")
	w.must(os.Rename(w.out, w.out+".old"))
	w.must(os.Rename(w.out+".copy", w.out))
	w.sell(60)
	w.verifyWith(map[string]int{"refill": 1, "rollback": 1}) // for copies of the directory, and for changes of rows

	w.sql("TRUNCATE sales")
	restore("--data-only", "--table=sales")
	w.sell(80)
	w.reports("newest row is missing", table)
	w.sql("DELETE FROM petiole_sinks WHERE name = 'sales'")
	w.sell(100)
	w.verify()
}

// countRows deletes some rows and then all, before and after a restore of the hub.
func countRows(w *world) {
	backup := filepath.Join(w.dir, "backup")
	w.sell(10)
	w.arrive()
	w.succeed("storage", "backup", backup)
	w.sell(50)
	w.verify()
	w.wantCount("--count", counted{})
	w.wantMessages("--sink", files)
	gone := w.deleteRows()
	w.wantCount("--count", counted{Missing: gone, exitCode: 2})
	w.reports("lacks the rows", table)
	w.wantCount("--refill", counted{Refilled: gone})
	w.succeed("status", "--check")

	rows := w.number("SELECT count(*) FROM sales")
	w.sql("TRUNCATE sales")
	w.wantCount("--refill", counted{Refilled: rows})
	w.succeed("status", "--check")

	w.node().Kill()
	w.must(os.RemoveAll(w.node().Store))
	w.succeed("storage", "restore", backup)
	w.must(w.hub.Start(w.node()))
	w.sell(100)
	w.verify()
	gone = w.deleteRows()
	w.wantCount("--count", counted{Missing: gone, exitCode: 2})
	w.wantCount("--refill", counted{Refilled: gone})
	w.verify()
}

// refillThroughElection kills the leader while it refills. The command fails, and is safe to repeat.
func refillThroughElection(w *world) {
	w.sell(60)
	w.verify()
	w.wantMessages("--at-hub")
	gone := w.deleteRows()
	w.wantCount("--count", counted{Missing: gone, exitCode: 2})
	leader, answer := w.leader(), make(chan counted, 1)
	reached, release := w.blockInserts()
	go func() {
		got, _ := w.count(w.hub.Others(leader)[0], "--refill", "--sink", table) // the exit code tells enough
		answer <- got
	}()
	reached()
	w.kill(leader)
	release()
	if got := <-answer; got.exitCode == 0 || got.Messages > 0 {
		w.must(fmt.Errorf("the interrupted refill gives %+v", got))
	}
	w.sell(100)
	w.succeed(rig.ReconcileArgs(w.began, time.Now(), "*", "--refill", "--wait", "30s")...)
	w.verify()
	w.wantCount("--count", counted{})
}

// deleteDestinations deletes the table, and the directory's position.
func deleteDestinations(w *world) {
	w.sell(40)
	w.verify()
	w.sql("DROP TABLE sales")
	w.must(os.RemoveAll(filepath.Join(w.out, ".sink")))
	w.sell(70)
	w.says(w.node(), "no position for them", files)
	w.must(os.Rename(w.out, w.out+".old"))
	w.must(os.Mkdir(w.out, 0o755))
	w.sell(100)
	w.verify()
}

// loseMessages purges before the sinks first start. Then a limit strikes while both destinations fail.
func loseMessages(w *world) {
	w.settle(table, files)
	w.restart(w.edgesBlocks[0])
	w.sql("DROP TABLE IF EXISTS sales, petiole_sinks")
	w.must(os.RemoveAll(filepath.Join(w.out, ".sink")))
	memos, _ := filepath.Glob(filepath.Join(w.node().Store, "sink-*.json"))
	for _, memo := range memos {
		w.must(os.Remove(memo))
	}
	w.lose(w.sell(10))
	w.arrive()
	w.purge()
	w.restart(w.edgesBlocks[0] + w.sinksBlock(stream))
	w.sell(30)
	w.verify()
	w.succeed("status", "--check")

	w.cutOff()
	w.lose(w.sell(60))
	w.arrive()
	w.says(w.node(), "too many connections", table)
	w.says(w.node(), "no directory", files)
	w.restart(w.node().More) // the sinks forget the batches that they have read
	kept := w.sell(100)
	w.arrive()
	w.configure(w.hub, jetstream.StreamConfig{Name: stream, MaxMsgs: int64(len(kept))})
	w.admit(table, files)
	w.verify()
	w.reports("a gap", table, files)
}

// addRivals points other hubs at the destinations: one with another stream, and one with the same.
func addRivals(w *world) {
	rival := func(stream, text string) {
		hub := w.newHub("rival-"+stream, 1)
		defer hub.Close()
		hub.Nodes[0].More = w.sinksBlock(stream)
		w.must(hub.Start(hub.Nodes...))
		w.configure(hub, jetstream.StreamConfig{Name: stream})
		w.says(hub.Nodes[0], text, table, files)
	}
	w.sell(50)
	w.verify()
	rival("STOCK", "another stream")
	w.verifyWith(nil)
	rival(stream, "another hub")
	w.sell(100)
	w.says(w.node(), "another hub writes there", table, files)
	w.must(w.node().Signal(syscall.SIGHUP))
	w.verify()
}

// auditPeriods goes through two outages, a swap, a dead computer and a restore. Nothing needs a signature.
func auditPeriods(w *world) {
	a := w.beginAudit()
	leeds, hull := a.invite("leeds"), a.invite("hull")
	a.sellAt("leeds", leeds)
	a.sellAt("hull", hull)
	a.expect(outcome{})

	w.cutOff()
	a.sellAt("leeds", leeds)
	a.expect(outcome{edge: "*", states: "complete waiting", missing: 6, missingIn: "waiting", exitCode: 1})
	w.admit(table, files)
	a.strand("leeds", leeds)
	a.expect(outcome{edge: "leeds", states: "complete waiting", missing: 3, missingIn: "waiting", exitCode: 1})
	w.must(leeds.StartEdge())
	a.expect(outcome{})

	leeds, err := a.region.Swap(w.ctx, w.programs.Edge, "leeds", leeds, func(s *rig.Site) error { a.sellAt("leeds", s); return nil })
	w.must(err)
	w.succeed("edges", "collect", "leeds", "--end")
	a.expect(outcome{})
	w.must(rig.AwaitMatch(w.ctx, `lost +0\n`, a.region.Command, "edges", "show", "leeds"))
	w.succeed("status", "--check")

	dead := hull
	a.strand("hull", dead)
	w.succeed("edges")
	invitation, err := w.command("edges", "replace", "hull")
	w.must(err)
	hull, err = a.region.JoinShop(w.ctx, w.programs.Edge, "hull-new", invitation)
	w.must(err)
	a.sellAt("hull", hull)
	w.sold = len(a.receipts) - 3
	w.settle(table) // no complete period will vouch for the new computer's rows
	a.expect(outcome{edge: "hull", states: "complete gap waiting", missing: 3, missingIn: "gap", exitCode: 2})
	if out, err := w.command("status", "--check"); err == nil {
		w.must(fmt.Errorf("status --check passes despite a gap: %s", out))
	}
	w.succeed("edges", "collect", "hull")
	w.must(dead.StartEdge())
	w.must(a.region.SwitchOff(w.ctx, "hull", dead))
	w.succeed("edges", "collect", "hull", "--end")
	a.expect(outcome{})
	w.succeed("status", "--check")

	backup := filepath.Join(w.dir, "backup")
	w.succeed("storage", "backup", backup)
	a.sellAt("leeds", leeds)
	a.expect(outcome{})
	w.node().Kill()
	a.sellAt("hull", hull)
	w.must(os.RemoveAll(w.node().Store))
	w.succeed("storage", "restore", backup)
	w.must(w.hub.Start(w.node()))
	a.expect(outcome{})
	w.succeed(rig.ReconcileArgs(a.began, time.Now(), "--at-hub")...)
	w.succeed(rig.ReconcileArgs(a.began, time.Now(), "--sink", files)...)
}
