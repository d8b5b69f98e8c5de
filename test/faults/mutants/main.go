//go:build linux

// Mutants checks that the fault rigs detect faults. It builds the programs with one mutant build
// tag at a time. Each tag adds a bug that breaks one guarantee. It then runs the rig that must
// detect that bug.
//
//	go run ./test/faults/mutants              # all of them
//	go run ./test/faults/mutants nofsync      # some
//	go run ./test/faults/mutants -runs 10     # each ten times
//
// If the rig finds nothing wrong, the mutant survives and this program fails. test/faults/README.md
// lists the mutants.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

// mutant is a deliberately broken program, and the rig that must detect it.
type mutant struct {
	tag     string // the build tag, without its prefix "mutant_"
	program string // edge or hub
	small   bool   // also build with the tag small_budgets
	rig     string // the name of the rig that must detect the mutant, or goTest
	args    []string
	needs   []string // the intact programs that the rig needs in addition to the mutant: edge, hub
	// evidence is a regular expression that the rig's output must match. A failure with another
	// message does not count as detecting the mutant.
	evidence string
	// module is the Go module that contains the test to run. If it is empty, that is the module of
	// edge and hub.
	module string
}

// goTest is a special value for mutant.rig. It runs `go test` with the mutant's tag and arguments
// instead of a rig. Use it for faults that a real file system seldom shows.
const goTest = "go test"

var mutants = []mutant{
	{
		tag: "ackearly", program: "edge", rig: "powercut", args: []string{"-expect-loss", "-cycles", "20"},
		evidence: `missing [1-9]`,
	},
	{
		tag: "nofsync", program: "edge", rig: "powercut", args: []string{"-expect-loss", "-cycles", "20"},
		evidence: `missing [1-9]`,
	},
	{
		// This mutant needs the simulated disk. On a real disk a later sync usually persists a new
		// segment's name too, which hides the fault.
		tag: "nodirsync", rig: goTest, args: []string{"-run", "TestSimulation", "./internal/simtest", "-seeds", "200"},
		evidence: `what was acknowledged is not what is there`,
	},
	{
		tag: "joinsynced", rig: goTest, args: []string{"-run", "TestPageNotSharedWhileSynced", "./storage/wal"},
		evidence: `records are left of \d+ that were synced`,
	},
	{
		// A unit test must detect this mutant. With a real log, detection would depend on where the
		// damage happens to fall.
		tag: "truncatebad", rig: goTest, args: []string{"-run", "TestDamagedFiles", "./storage/wal"},
		evidence: `nothing is said to be lost of what was damaged`,
	},
	{
		tag: "nocrc", program: "edge", small: true, needs: []string{"hub"}, rig: "bitflip",
		args:     []string{"-expect-failure", "-flips", "60", "-class", "msgs.db leaf,msgs.db overflow"},
		evidence: `has other bytes`,
	},
	{
		tag: "orphandelete", program: "edge", small: true, needs: []string{"hub"}, rig: "bitflip",
		args:     []string{"-expect-failure", "-flips", "4", "-class", "meta.db older"},
		evidence: `are in no file any more`,
	},
	{
		tag: "retryfsync", program: "edge", rig: "sweep", args: []string{"-modes", "EIO", "-only", "fdatasync wal", "-most", "3"},
		evidence: `exit code 0, want one of \[74\]|the edge runs on after EIO`,
	},
	{
		tag: "sameincarnation", program: "edge", needs: []string{"hub"}, rig: "rollback", args: []string{"-cases", "edge", "-rounds", "1", "-rows", "500", "-timeout", "25s"},
		evidence: `the hub did not get everything: .*Incarnation:1 |how="new incarnation" .* incarnation=1 `,
	},
	{
		tag: "splitposition", program: "hub", needs: []string{"edge"}, rig: "outage", args: []string{"-variants", "drain", "-short"},
		evidence: `at the hub: .*duplicated [1-9]`,
	},
	{
		tag: "anyaccount", rig: goTest, module: "test/interop", args: []string{"-run", "TestHistories", "./accounts"},
		evidence: `nats-server says .*import not authorized`,
	},
	failing("ackunsynced", "./hub/group", "TestAcknowledgedWritesSurvivePowerCuts"),
	failing("votetwice", "./hub/group", "TestVoteSurvivesPowerCut"),
	failing("keepid", "./hub/group", "TestLostReplicaNeverVotesAgain"),
	failing("applyearly", "./hub/group", "TestDeposedLeaderReturnsTagsAndRefusesReads"),
	failing("copycuts", "./hub/group", "TestCopiedEntryKeepsItsSuccessors"),
	failing("gatewayloop", "./hub/gateway", "TestNoLoops"),
	failing("replyinterest", "./hub/gateway", "TestRepliesFindBack"),
	failing("queueeverywhere", "./hub/gateway", "TestNearestMember"),
	failing("beforeend", "./hub/gateway", "TestNothingCrossesBeforeEnd"),
}

// failing returns a mutant that must make the given Go test fail. The test is run repeatedly,
// because its outcome depends on the scheduler and on Raft's timeouts, which no seed controls.
func failing(tag, pkg, test string) mutant {
	return mutant{tag: tag, rig: goTest, args: []string{"-count", "10", "-failfast", "-run", "^" + test + "$", pkg}, evidence: "--- FAIL: " + test}
}

// tries is how many times a rig may run to detect a mutant. Rigs choose their faults at random, and
// a kill may miss its moment.
const tries = 3

type options struct {
	bin      string
	rigs     string
	runs     int
	parallel int
	timeout  time.Duration
}

func main() { rig.Main("mutants", run) }

func run(ctx context.Context, args []string) (err error) {
	var o options
	fs := flag.NewFlagSet("mutants", flag.ContinueOnError)
	fs.StringVar(&o.rigs, "rigs", "", "directory with the rigs and the healthy programs, built (default: they are built)")
	fs.StringVar(&o.bin, "bin", "", "directory for what is built; kept, and what is there already is not built again (default: a temporary one)")
	fs.IntVar(&o.runs, "runs", 1, "how often each mutant has to be caught")
	fs.IntVar(&o.parallel, "parallel", 2, "rigs at the same time")
	fs.DurationVar(&o.timeout, "timeout", 2*time.Minute, "bound for one run of a rig")
	if err := fs.Parse(args); err != nil {
		return err
	}
	chosen := slices.Clone(mutants)
	if names := fs.Args(); len(names) > 0 {
		chosen = slices.DeleteFunc(chosen, func(m mutant) bool { return !slices.Contains(names, m.tag) })
		if len(chosen) != len(names) {
			return fmt.Errorf("there are no such mutants: %s", strings.Join(names, ", "))
		}
	}
	dir, remove, err := rig.WorkDir(o.bin, "mutants-")
	if err != nil {
		return err
	}
	defer remove(&err)
	o.bin = dir
	if o.rigs == "" {
		o.rigs = filepath.Join(dir, "healthy")
		if err := os.MkdirAll(o.rigs, 0o755); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "go", "build", "-o", o.rigs+string(filepath.Separator), "./cmd/edge", "./cmd/hub", "./test/faults/...")
		if cmd.Dir, err = rig.ModuleRoot(); err != nil {
			return err
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build the rigs: %w: %s", err, out)
		}
	}
	return o.all(ctx, chosen)
}

// all builds the mutants one after another. While it builds the next, the rigs run against those
// already built.
func (o options) all(ctx context.Context, chosen []mutant) error {
	root, err := rig.ModuleRoot()
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var survived []string
	fail := func(m mutant, format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		survived = append(survived, m.tag)
		fmt.Printf("mutants: %s: "+format+"\n", append([]any{m.tag}, args...)...)
	}
	slots := make(chan struct{}, o.parallel)
	var wg sync.WaitGroup
	start := func(m mutant, binary string) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			for n := 1; n <= o.runs; n++ {
				began := time.Now()
				line, err := o.catch(ctx, m, binary)
				for try := 1; err != nil && try < tries && ctx.Err() == nil; try++ {
					fmt.Printf("mutants: %s: try %d of %d: %v\n", m.tag, try, tries, err)
					line, err = o.catch(ctx, m, binary)
				}
				if err != nil {
					fail(m, "run %d: %v", n, err)
					return
				}
				fmt.Printf("mutants: %s: caught by %s in %v: %s\n", m.tag, m.rig, time.Since(began).Round(100*time.Millisecond), line)
			}
		})
	}
	for _, m := range chosen {
		if m.rig == goTest { // go test builds the mutant itself
			start(m, "")
			continue
		}
		binary := filepath.Join(o.bin, m.program+"-"+m.tag)
		if _, err := os.Stat(binary); err != nil {
			tags := []string{"mutant_" + m.tag}
			if m.small {
				tags = append(tags, "small_budgets")
			}
			if err := rig.Build(ctx, root, "./cmd/"+m.program, binary, tags...); err != nil {
				fail(m, "%v", err)
				continue
			}
		}
		start(m, binary)
	}
	wg.Wait()
	if len(survived) > 0 {
		return fmt.Errorf("not caught: %s", strings.Join(survived, ", "))
	}
	fmt.Printf("mutants: %d mutants, %d runs of each, all caught\n", len(chosen), o.runs)
	return nil
}

// catch runs the rig against a mutant, and returns the output line that shows that it detected the
// fault.
func (o options) catch(ctx context.Context, m mutant, binary string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "mutant-"+m.tag+"-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	var cmd *exec.Cmd
	if m.rig == goTest {
		cmd = exec.CommandContext(ctx, "go", slices.Concat([]string{"test", "-vet=off", "-tags", "mutant_" + m.tag}, m.args)...)
		if cmd.Dir, err = rig.ModuleRoot(); err != nil {
			return "", err
		}
		cmd.Dir = filepath.Join(cmd.Dir, m.module)
		cmd.Env = append(os.Environ(), "GOGC=400") // speed up the compiler, which takes most of the time
	} else {
		args := append(slices.Clone(m.args), "-dir", dir, "-"+m.program, binary)
		for _, p := range m.needs {
			args = append(args, "-"+p, filepath.Join(o.rigs, p))
		}
		cmd = exec.CommandContext(ctx, filepath.Join(o.rigs, m.rig), args...)
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	// Judge only the output, not the exit status: on finding a loss, some rigs exit with success
	// and others fail.
	runErr := cmd.Run()
	evidence := regexp.MustCompile(m.evidence)
	for line := range strings.Lines(out.String()) {
		if evidence.MatchString(line) {
			line = strings.TrimSpace(line)
			return line[:min(len(line), 160)], nil
		}
	}
	text := out.String()
	return "", errors.Join(fmt.Errorf("survived %s %s; the rig's output ends with:\n%s", m.rig, strings.Join(m.args, " "), text[max(0, len(text)-1500):]), runErr, ctx.Err())
}
