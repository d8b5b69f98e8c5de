package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
)

// plan holds the parameters of one simulation.
type plan struct {
	seed           uint64
	nodes          int
	fewestReplicas int // the fewest replicas that the stream SCALED is scaled down to; 3 if the run damages disks

	mqtt         bool // the nodes serve MQTT, and the script brings its own streams and clients
	mqttReplicas int  // mqtt.stream_replicas

	clusters []string // each node's cluster, if there are several
	regions  *regions // nil for one cluster; otherwise the script brings its own streams
}

// world is the state of one simulation. Only the goroutine that runs the test's script may use its
// random numbers and change its machines' states.
type world struct {
	plan
	*rand.Rand
	t        *testing.T
	net      *simnet.Network
	machines []*machine
	damaged  *machine    // the machine whose disk is damaged in the current round of faults
	steps    chan string // receives the name of a node that has just changed a replica or its members

	jobs      []job
	ledgers   []*ledger
	keys      keys
	temporary map[string]bool // whether each temporary stream exists; a stream has no entry if that is unknown
	busy      atomic.Bool     // true while the clients are running their jobs
	ticks     atomic.Int64

	faults  int
	audited counts

	mu        sync.Mutex
	log       []string
	violation string // the first invariant that was found violated, or ""
}

// simulate starts a cluster with its streams, and runs script.
func simulate(t *testing.T, p plan, script func(*world)) (sum counts) {
	dir, err := os.MkdirTemp("/dev/shm", "petiole-sim-") // use a file system in memory, where bbolt's syncs take no time
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	w := &world{plan: p, Rand: rand.New(rand.NewPCG(p.seed, 1)), t: t, temporary: map[string]bool{}}
	w.keys.w = w
	// synctest does not detect a deadlock on mutexes, so a timer that runs in real time ends a
	// stuck test.
	defer time.AfterFunc(*flagStuck, func() { w.hang("the run") }).Stop()
	synctest.Test(t, func(t *testing.T) {
		w.t = t // its clean-ups run in the bubble
		began := time.Now()
		w.net, w.steps = simnet.New(), make(chan string)
		w.net.SetDelay(100 * time.Microsecond << w.IntN(6))
		var wg sync.WaitGroup
		wg.Go(func() { // run the script on its own goroutine, because a violated invariant ends that goroutine
			for i, name := range []string{"a", "b", "c", "d", "e", "f", "g"}[:p.nodes] {
				w.machines = append(w.machines, w.newMachine(name, filepath.Join(dir, name)))
				if p.regions != nil {
					w.machines[i].cluster = p.clusters[i]
				}
			}
			w.heal()
			w.disturbFounding()
			if !p.mqtt && p.regions == nil {
				w.createStreams()
			}
			script(w)
		})
		wg.Wait()
		sum = w.audited
		sum.Runs, sum.Faults, sum.Snapshots, sum.Simulated = 1, w.faults, w.logged(snapshotLine), time.Since(began)
		sum.Backfills = w.logged(backfillLine)
		w.close()
	})
	if report := w.report(); report != "" {
		t.Error(report)
	}
	return sum
}

func (w *world) close() {
	for _, m := range w.machines {
		m.disk.Close()
		if m.proc != nil {
			m.proc.dead.Store(true)
			m.proc.host.Kill()
		}
	}
	for _, m := range w.machines {
		if m.proc != nil {
			m.proc.close()
		}
	}
}

// life runs one round of the simulation: clients send traffic while the function trouble applies
// faults, then the faults end, and then the results are checked.
func (w *world) life(trouble func()) {
	w.logf("A LIFE BEGINS")
	w.damaged = nil
	stop := w.startTraffic()
	defer stop()
	time.Sleep(time.Second + w.upTo(2*time.Second))
	trouble()
	w.heal()
	time.Sleep(w.upTo(3 * time.Second))
	stop()
	w.check()
	w.stopIfViolated()
}

// await repeats try until it succeeds.
func (w *world) await(what string, try func(*client) error) {
	c := w.newClient()
	defer c.close()
	for began := time.Now(); ; time.Sleep(50*time.Millisecond + time.Since(began)/20) {
		w.stopIfViolated()
		err := try(c)
		if err == nil {
			if took := time.Since(began); took > time.Second {
				w.logf("waited %v for %s", took, what)
			}
			return
		}
		if time.Since(began) > testwait.Patience {
			for _, m := range w.machines {
				m.describe()
			}
			if *flagLogs != "" {
				var stacks strings.Builder
				pprof.Lookup("goroutine").WriteTo(&stacks, 1)
				w.logf("%s", &stacks)
			}
			w.violate("waited %v for %s: %v", testwait.Patience, what, err)
		}
	}
}

// tick returns a strictly increasing number, which orders events that happen at the same simulated
// instant.
func (w *world) tick() int64 { return w.ticks.Add(1) }

func (w *world) logf(format string, args ...any) {
	line := time.Now().Format("04:05.0000 ") + fmt.Sprintf(format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.violation == "" {
		w.log = append(w.log, line)
	}
}

// logged counts the lines of the log that contain text.
func (w *world) logged(text string) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, line := range w.log {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

// violate records a violated invariant, which fails the simulation run and ends its log. Any
// goroutine may call it.
func (w *world) violate(format string, args ...any) {
	w.logf("VIOLATION "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.violation == "" {
		w.violation = fmt.Sprintf(format, args...)
	}
}

func (w *world) stopIfViolated() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.violation != "" {
		runtime.Goexit()
	}
}

// must ends the test's script if err is not nil.
func (w *world) must(what string, err error) {
	if err != nil {
		w.violate("%s: %v", what, err)
		runtime.Goexit()
	}
}

// hang ends the program with the stacks of all goroutines.
func (w *world) hang(what string) {
	w.violate("%s does not end", what)
	debug.SetTraceback("all")
	panic(w.report())
}

// report describes the invariant that was violated, if any.
func (w *world) report() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.violation == "" {
		return ""
	}
	details := strings.Join(w.log[max(0, len(w.log)-150):], "\n")
	if *flagLogs != "" {
		name := filepath.Join(*flagLogs, fmt.Sprintf("%s-%d.log", w.t.Name(), w.seed))
		if os.WriteFile(name, []byte(strings.Join(w.log, "\n")+"\n"), 0o600) == nil {
			details = name
		}
	}
	return fmt.Sprintf("seed %d: %s\n%s", w.seed, w.violation, details)
}
