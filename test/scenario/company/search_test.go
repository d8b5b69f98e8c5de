package company

import (
	"flag"
	"fmt"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/storetest"
	"petiole/test/scenario/script"
)

var (
	first    = flag.Uint64("first", 0, "the first seed")
	seeds    = flag.Uint64("seeds", 5, "the number of seeds")
	duration = flag.Duration("for", 0, "try seeds for this long, instead of -seeds")
	use      = flag.String("use", "", "the activities of each history, with commas (default: up to three at random)")
	trouble  = flag.String("trouble", "", "a verb of the operators or the world that each history takes often")
	findings = flag.Int("findings", 1, "stop after this many failing seeds")
	shrink   = flag.Duration("shrink", time.Minute, "the time for shrinking a failing history")
	tries    = flag.Int("tries", 2, "how often a history must pass, in a replay and while shrinking")
	control  = flag.String("control", "", "KEY=VALUE: a failing seed counts only if it passes with this in its environment")
	out      = flag.String("out", "", "a directory for failing histories and their logs")
	replay   = flag.String("replay", "testdata/*.txt", "the histories of TestReplay")
	playFile = flag.String("play", "", "the history of TestPlay")
)

// controlRuns is high, because a history may fail by itself in only some orders of goroutines.
const controlRuns = 10

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// fixedSeeds together take every verb and activity. Each must pass in every order of goroutines.
var fixedSeeds = []uint64{476, 484, 681, 749, 1004, 1299, 1841, 2707, 2930, 4960}

func TestFixedSeedsTakeEveryVerb(t *testing.T) {
	missing := grammar()
	for _, seed := range fixedSeeds {
		for _, step := range generate(seed, nil, "") {
			delete(missing, step.Verb)
		}
	}
	if len(missing) > 0 {
		t.Errorf("no history takes %v: choose other fixedSeeds, and run them with -count 10", slices.Sorted(maps.Keys(missing)))
	}
}

// chosenSeeds yields the seeds that the flags ask for, or else the fixed ones.
func chosenSeeds() iter.Seq[uint64] {
	asked := false
	flag.Visit(func(f *flag.Flag) {
		asked = asked || slices.Contains([]string{"first", "seeds", "for", "use", "trouble"}, f.Name)
	})
	if !asked {
		return slices.Values(effort.Pick(fixedSeeds[:2], fixedSeeds))
	}
	return func(yield func(uint64) bool) {
		began := time.Now()
		for seed := *first; time.Since(began) < *duration || *duration == 0 && seed < *first+*seeds; seed++ {
			if !yield(seed) {
				return
			}
		}
	}
}

// TestSeeds searches for a history that breaks a law.
func TestSeeds(t *testing.T) {
	only := strings.FieldsFunc(*use, func(r rune) bool { return r == ',' })
	for _, name := range only {
		if !slices.Contains(kindNames(), name) {
			t.Fatalf("-use: there is no activity %q; there are: %v", name, kindNames())
		}
	}
	if *trouble != "" && !slices.ContainsFunc(new(company).verbs(), func(v verb) bool { return v.name == *trouble }) {
		t.Fatalf("-trouble: there is no verb %q; world_test.go lists them", *trouble)
	}
	began, tried, found := time.Now(), 0, 0
	for seed := range chosenSeeds() {
		if found >= *findings {
			break
		}
		tried++
		f := attempt(t, generate(seed, only, *trouble), 1)
		switch {
		case f == nil:
		case *control != "" && attempt(t, f.history, controlRuns, *control) != nil:
			t.Logf("seed %d does not count: it also fails with %s", seed, *control)
		default:
			found++
			f.shrunk(t).report(t, fmt.Sprint("seed-", seed))
		}
	}
	t.Logf("%d seeds in %v, %d failed", tried, time.Since(began).Round(time.Second), found)
}

// TestReplay repeats the histories that have found a fault.
func TestReplay(t *testing.T) {
	files, _ := filepath.Glob(*replay)
	if len(files) == 0 {
		t.Fatalf("-replay: no file matches %q; a relative path begins in test/scenario/company", *replay)
	}
	n, stride := *tries, 1
	// The quick form takes a sample. So does the race detector, which sees every verb in TestSeeds.
	if testing.Short() || !effort.Full() && *replay == flag.Lookup("replay").DefValue {
		n, stride = 1, 4
	}
	for i, file := range files {
		if i%stride != 0 {
			continue
		}
		name := strings.TrimSuffix(filepath.Base(file), ".txt")
		t.Run(name, func(t *testing.T) {
			if f := attempt(t, load(t, file), n); f != nil {
				f.shrunk(t).report(t, name)
			}
		})
	}
}

// TestPlay runs one history in this process. Without -play it is that of a company that does nothing.
func TestPlay(t *testing.T) {
	var h script.History
	if *playFile != "" {
		h = load(t, *playFile)
		go detectStandstill()
	}
	play(t, h)
}

// load reads a history, and refuses one with a mistake.
func load(t *testing.T, file string) script.History {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	h, err := script.Parse(string(text))
	if err == nil {
		h, err = validate(h)
	}
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return h
}

// detectStandstill ends the process if no goroutine runs any more. Simulated time does not advance
// while a goroutine waits for a mutex, so this finds a mutex that is held during a wait.
func detectStandstill() {
	const goroutines = "/sched/goroutines/"
	busy := []metrics.Sample{{Name: goroutines + "running:goroutines"}, {Name: goroutines + "runnable:goroutines"}, {Name: goroutines + "not-in-go:goroutines"}}
	for idle := 0; idle < 30; idle++ {
		time.Sleep(100 * time.Millisecond)
		metrics.Read(busy)
		if busy[0].Value.Uint64()+busy[1].Value.Uint64()+busy[2].Value.Uint64() > 1 {
			idle = 0
		}
	}
	debug.SetTraceback("all")
	panic("simulated time stands still: look for the goroutines that wait for a mutex")
}

// failure is a run that has failed.
type failure struct {
	history script.History
	log     []byte
	line    string // the first line that says why
	kind    string // the part of line that shrinking keeps
}

var failureLine = regexp.MustCompile(`(?m)(BROKEN \[.*?\]|^panic: [^\d\n]{0,30}|^fatal error|DATA RACE|^ +\w+\.go:\d+:).*`)

// attempt runs a history until it fails, at most n times. Each run is a process of its own, so that a
// panic or a deadlock can be shrunk too. env adds to its environment.
func attempt(t *testing.T, h script.History, n int, env ...string) *failure {
	dir := must(os.MkdirTemp("", "history"))
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "history.txt")
	if err := os.WriteFile(file, []byte(h.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for range n {
		cmd := exec.CommandContext(t.Context(), must(os.Executable()), "-test.run=^TestPlay$", "-test.v", "-test.timeout=5m", "-play", file)
		cmd.Env = slices.Concat(os.Environ(), []string{"TMPDIR=" + dir, "GOMAXPROCS=1", "GOGC=400"}, env)
		if log, err := cmd.CombinedOutput(); err != nil {
			f := &failure{history: h, log: log, line: err.Error()}
			if match := failureLine.FindSubmatch(log); match != nil {
				f.line, f.kind = string(match[0]), string(match[1])
			}
			return f
		}
	}
	return nil
}

// shrunk returns a failure of the same kind with a shorter history.
func (f *failure) shrunk(t *testing.T) *failure {
	deadline := time.Now().Add(*shrink)
	script.Shrink(f.history, func(h script.History) bool {
		if !time.Now().Before(deadline) {
			return false
		}
		h, _ = validate(h) // an activity's steps go with it, and so do the names of a machine
		next := attempt(t, h, *tries)
		if next == nil || next.kind != f.kind {
			return false
		}
		f = next
		return true
	})
	return f
}

func (f *failure) report(t *testing.T, name string) {
	if *out == "" {
		t.Errorf("%s: %s\n%s\n%s", name, f.line, f.history, f.log)
		return
	}
	t.Errorf("%s, %d steps: %s", name, len(f.history), f.line)
	if err := os.MkdirAll(*out, 0o755); err != nil {
		t.Fatal(err)
	}
	for suffix, content := range map[string][]byte{".txt": fmt.Appendf(nil, "# %s\n%s", f.line, f.history), ".log": f.log} {
		if err := os.WriteFile(filepath.Join(*out, name+suffix), content, 0o600); err != nil {
			t.Error(err)
		}
	}
}
