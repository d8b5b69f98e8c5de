package cluster

import (
	"flag"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
)

var (
	flagSeeds  = flag.Uint64("seeds", 0, "how many seeds each test simulates (default: a few)")
	flagFirst  = flag.Uint64("first", 0, "the first seed")
	flagTries  = flag.Int("tries", 1, "how often to simulate each seed")
	flagFor    = flag.Duration("for", 0, "begin no further run after this real time")
	flagFaults = flag.String("faults", "", "the kinds of faults in TestSeeds, separated by commas (default: all)")
	flagLogs   = flag.String("logs", "", "keep the logs of failed runs in this directory, and go on after them")
	flagTally  = flag.String("tally", "", "add up the runs in this file, and continue behind those that it has")
	flagStuck  = flag.Duration("stuck", 5*time.Minute, "the real time after which a run counts as deadlocked")
)

// eachSeed runs a simulation for each seed that the flags select, and logs the sum of their
// statistics.
func eachSeed(t *testing.T, few uint64, run func(seed uint64) counts) {
	if *flagSeeds > 0 {
		few = *flagSeeds
	}
	all := readTally(t)
	sum := all[t.Name()]
	began, tries := time.Now(), uint64(*flagTries)
	for i := uint64(sum.Runs); i < few*tries; i++ {
		sum.add(run(*flagFirst + i/tries))
		if *flagTally != "" && !t.Failed() {
			all[t.Name()] = sum
			all.write(t)
		}
		if t.Failed() && *flagLogs == "" || *flagFor > 0 && time.Since(began) > *flagFor {
			break
		}
	}
	t.Log(sum)
}

func isDamage(kind string) bool { return slices.Contains(damageFaults, kind) }

// faultsOf returns the kinds of faults for a seed. By default, runs with an even seed damage no
// disk, so that they can safely scale a stream down to one replica.
func faultsOf(t *testing.T, seed uint64) []string {
	all := slices.Sorted(maps.Keys(faults))
	if *flagFaults == "" {
		return slices.DeleteFunc(all, func(kind string) bool { return seed%2 == 0 && isDamage(kind) })
	}
	kinds := strings.Split(strings.ReplaceAll(*flagFaults, "damage", strings.Join(damageFaults, ",")), ",")
	for _, kind := range kinds {
		if faults[kind] == nil {
			t.Fatalf("-faults: %q is neither damage nor one of %v", kind, all)
		}
	}
	return kinds
}

func TestSeeds(t *testing.T) {
	if testing.Short() && *flagSeeds == 0 {
		t.Skip("the named cases are the short form")
	}
	eachSeed(t, effort.Pick[uint64](1, 3), func(seed uint64) counts {
		kinds := faultsOf(t, seed)
		p := plan{seed: seed, nodes: []int{3, 3, 5, 3, 3}[seed%5], fewestReplicas: 1}
		if slices.ContainsFunc(kinds, isDamage) {
			p.fewestReplicas = 3
		}
		return simulate(t, p, func(w *world) {
			for range 2 {
				w.life(func() { w.trouble(kinds) })
			}
		})
	})
}

// scenario runs one round of traffic, faults and checks on three nodes. The function trouble gets
// the leader and the followers of the stream LOG.
func scenario(t *testing.T, trouble func(w *world, leader, second, third *machine)) {
	eachSeed(t, 1, func(seed uint64) counts {
		return simulate(t, plan{seed: seed, nodes: 3, fewestReplicas: 3}, func(w *world) {
			w.life(func() {
				m := w.byRole("LOG")
				w.faults++
				trouble(w, m[0], m[1], m[2])
			})
		})
	})
}

// progress waits until the stream LOG acknowledges new messages, and returns right after that.
func (w *world) progress() {
	log := w.ledgers[0]
	for began, last := time.Now(), log.last(); log.last() < last+20; time.Sleep(time.Millisecond) {
		if time.Since(began) > testwait.Patience {
			w.violate("a healthy majority takes no messages")
		}
		w.stopIfViolated()
	}
}

// All nodes lose power right after an acknowledgement, while their syncs are slow. The followers
// come back first, and must have every acknowledged message without the leader.
func TestCoordinatedPowerFailure(t *testing.T) {
	scenario(t, func(w *world, _, _, _ *machine) {
		for range 3 {
			for _, m := range w.machines {
				m.slowDown(40 * time.Millisecond)
			}
			w.progress()
			all := w.byRole("LOG")
			for _, m := range all {
				m.proc.end(true)
			}
			for _, m := range all {
				m.powerCut()
			}
			all[1].heal()
			all[2].heal()
			w.progress()
			w.heal()
		}
	})
}

// Two nodes acknowledge messages while the third is paused. Then the follower's operating system
// crashes, and the leader pauses. In the new majority, only the crashed node's disk has those
// messages. They must not be lost.
func TestCrashWithPausesElsewhere(t *testing.T) {
	scenario(t, func(w *world, leader, crashed, behind *machine) {
		behind.pause()
		crashed.slowDown(40 * time.Millisecond)
		w.progress()
		leader.pause()
		w.net.Reset(leader.name, behind.name)
		crashed.powerCut()
		crashed.heal()
		behind.heal()
		w.progress()
	})
}

// A node's saved copies of the streams and of the meta state are damaged. Its Raft log is newer
// than that of the only other running node, so it would win every election. Its damaged state must
// not become the cluster's state.
func TestDamagedSnapshotsDoNotLead(t *testing.T) {
	scenario(t, func(w *world, leader, damaged, behind *machine) {
		damaged.stop() // a clean stop saves the state of all streams and of the meta group
		damaged.heal()
		behind.kill()
		w.progress()
		leader.powerCut()
		damaged.cutWhenIdle()
		states := slices.Concat(damaged.disk.Files("streams/"), damaged.disk.Files(metaState))
		damaged.damage(states, []func([]byte, int) []byte{w.truncate, w.flip, w.lose}[w.seed%3])
		damaged.heal()
		behind.heal()
		time.Sleep(8 * time.Second)
	})
}

// Two nodes acknowledge messages while the third is down. Then the leader fails, and the follower's
// log is damaged. That follower must not vote, or it would elect the node that lacks those
// messages.
func TestDamagedLogDoesNotVote(t *testing.T) {
	scenario(t, func(w *world, leader, damaged, behind *machine) {
		behind.kill()
		w.progress()
		leader.powerCut()
		damaged.cutWhenIdle()
		segments := slices.DeleteFunc(damaged.disk.Files("cluster/log/"), func(name string) bool { return !strings.HasSuffix(name, ".wal") })
		newest := segments[max(0, len(segments)-1-w.IntN(3)):]
		damaged.damage(newest, []func([]byte, int) []byte{w.lose, w.truncate, w.flip}[w.seed%3])
		damaged.heal()
		behind.heal()
		time.Sleep(8 * time.Second)
	})
}

// Two nodes acknowledge messages while the third is down. Then the leader fails, and the follower
// returns from an older image of its disk. It must not vote, or it would elect the node that lacks
// those messages.
func TestRolledBackNodeDoesNotVote(t *testing.T) {
	scenario(t, func(w *world, leader, rolledBack, behind *machine) {
		rollBack := rolledBack.takeImage()
		behind.powerCut()
		w.progress()
		leader.powerCut()
		rolledBack.powerCut()
		rollBack()
		rolledBack.heal()
		behind.heal()
		time.Sleep(8 * time.Second)
	})
}

// Full disks interrupt the removal of a replica from a node. The stream is then scaled up onto that
// same node again before there is space.
func TestScaleUpDuringFailedRemoval(t *testing.T) {
	simulate(t, plan{nodes: 3, fewestReplicas: 3}, func(w *world) {
		scale := func(n int) {
			w.await("scaling", func(c *client) error {
				return c.call("STREAM.UPDATE.SCALED", streamConfig("SCALED", object{"num_replicas": n}), nil)
			})
		}
		w.check()
		for _, m := range w.byRole("SCALED")[1:] {
			m.disk.Databases.SetFull(syscall.ENOSPC)
		}
		scale(2)
		time.Sleep(3 * time.Second)
		scale(3)
		w.heal()
		w.check()
	})
}
