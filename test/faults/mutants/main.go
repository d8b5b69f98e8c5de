//go:build linux

// Mutants checks that the fault rigs and tests detect faults. A mutant is a deliberate bug, kept as
// a patch in the folder patches. This program builds programs and tests with all patches as an
// overlay, switches on one bug at a time, and runs the rig that must detect that bug.
//
//	go run ./test/faults/mutants                  # all of them
//	go run ./test/faults/mutants nofsync          # some
//	go run ./test/faults/mutants -set regressions # the faults that a release had
//	go run ./test/faults/mutants -search 10m      # let the company's generator look for those
//	go run ./test/faults/mutants -runs 10         # each ten times
//	go run ./test/faults/mutants -list            # only print the names
//	go run ./test/faults/mutants -overlay DIR     # only write the overlay, and print its path
//
// If the rig finds nothing wrong, the mutant survives and this program fails. test/faults/README.md
// says how to write and renew a patch.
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

	"petiole/internal/testkit/effort"
	"petiole/test/faults/overlay"
	"petiole/test/faults/rig"
)

// patchDir holds one file NAME.patch for each mutant.
const patchDir = "test/faults/mutants/patches"

// mutantEnv names the bug to switch on.
const mutantEnv = overlay.Env

// tries is how many times a rig may run to detect a mutant. Rigs choose their faults at random, and
// a kill may miss its moment.
const tries = 3

type options struct {
	root     string // of the module
	overlay  string // the argument of go build -overlay
	bin      string
	rigs     string // the directory with the rigs and the healthy programs
	runs     int
	parallel int
	timeout  time.Duration
	tries    int
}

func main() { rig.Main("mutants", run) }

func run(ctx context.Context, args []string) (err error) {
	o := options{tries: tries}
	fs := flag.NewFlagSet("mutants", flag.ContinueOnError)
	fs.StringVar(&o.bin, "bin", "", "directory for what is built; kept, and what is there already is not built again (default: a temporary one)")
	fs.IntVar(&o.runs, "runs", 1, "how often each mutant has to be caught")
	fs.IntVar(&o.parallel, "parallel", 2, "rigs at the same time")
	fs.DurationVar(&o.timeout, "timeout", 5*time.Minute, "bound for one run of a rig")
	set := fs.String("set", "all", "the mutants to choose from: all, or regressions for the faults that a release had")
	search := fs.Duration("search", 0, "give the generator of test/scenario/company this long for each of the regressions, instead of running their tests")
	list := fs.Bool("list", false, "run nothing: print the names of the chosen mutants")
	overlayDir := fs.String("overlay", "", "run nothing: write the patched files into this directory, and print the argument for go build -overlay")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if o.root, err = rig.ModuleRoot(); err != nil {
		return err
	}
	if *overlayDir != "" {
		if o.overlay, err = overlay.Write(o.root, patchDir, *overlayDir); err == nil {
			fmt.Println(o.overlay)
		}
		return err
	}
	if *search > 0 {
		*set, o.tries, o.timeout = "regressions", 1, o.timeout+*search
	}
	chosen, err := choose(*set, fs.Args())
	if err != nil {
		return err
	}
	if *search > 0 {
		chosen = searched(chosen, *search)
	}
	if *list {
		printNames(chosen)
		return nil
	}
	dir, remove, err := rig.WorkDir(o.bin, "mutants-")
	if err != nil {
		return err
	}
	defer remove(&err)
	o.bin = dir
	if o.overlay, err = overlay.Write(o.root, patchDir, filepath.Join(dir, "overlay")); err != nil {
		return err
	}
	o.rigs = filepath.Join(dir, "healthy")
	if err := os.MkdirAll(o.rigs, 0o755); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-o", o.rigs+string(filepath.Separator), "./cmd/edge", "./cmd/hub", "./test/faults/...")
	cmd.Dir = o.root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the rigs: %w: %s", err, out)
	}
	return o.all(ctx, chosen)
}

// choose returns the mutants of a set. If there are names, it returns only those.
func choose(set string, names []string) ([]bug, error) {
	chosen, ok := sets[set]
	if !ok {
		return nil, fmt.Errorf("there is no set %q: see test/faults/mutants/list.go", set)
	}
	if len(names) == 0 {
		return chosen, nil
	}
	for _, name := range names {
		if !slices.ContainsFunc(chosen, func(m bug) bool { return m.name == name }) {
			return nil, fmt.Errorf("the set %q has no mutant %q: see test/faults/mutants/list.go", set, name)
		}
	}
	return slices.DeleteFunc(slices.Clone(chosen), func(m bug) bool { return !slices.Contains(names, m.name) }), nil
}

// printNames prints each name once, although several tests may have to detect a mutant.
func printNames(chosen []bug) {
	var names []string
	for _, m := range chosen {
		names = append(names, m.name)
	}
	slices.Sort(names)
	fmt.Println(strings.Join(slices.Compact(names), "\n"))
}

// all runs each mutant's rig. While it builds the next program or test, the rigs run against those
// already built.
func (o options) all(ctx context.Context, chosen []bug) error {
	var mu sync.Mutex
	var survived []string
	fail := func(m bug, format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		survived = append(survived, m.name)
		fmt.Printf("mutants: %s: "+format+"\n", append([]any{m.name}, args...)...)
	}
	slots := make(chan struct{}, o.parallel)
	var wg sync.WaitGroup
	start := func(m bug, binary string) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			for n := 1; n <= o.runs; n++ {
				began := time.Now()
				line, err := o.catch(ctx, m, binary)
				for try := 1; err != nil && try < o.tries && ctx.Err() == nil; try++ {
					fmt.Printf("mutants: %s: try %d of %d: %v\n", m.name, try, o.tries, err)
					line, err = o.catch(ctx, m, binary)
				}
				if err != nil {
					fail(m, "run %d: %v", n, err)
					return
				}
				fmt.Printf("mutants: %s: caught by %s in %v: %s\n", m.name, m.rig, time.Since(began).Round(100*time.Millisecond), line)
			}
		})
	}
	for _, m := range chosen {
		binary, err := o.build(ctx, m)
		if err != nil {
			fail(m, "%v", err)
			continue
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

// build returns the program or test binary that has the mutant. Many mutants share one, so it
// builds only what is missing.
func (o options) build(ctx context.Context, m bug) (string, error) {
	name, dir, args := m.program, "cmd/"+m.program, []string{"build", "-ldflags", "-s -w"} // without symbols, linking is faster
	if m.rig == goTest {
		name, dir, args = strings.ReplaceAll(m.pkg, "/", "-"), m.pkg, []string{"test", "-c", "-vet=off"}
	}
	if m.small {
		name, args = name+"-small", append(args, "-tags", "small_budgets")
	}
	binary := filepath.Join(o.bin, name+"-mutants")
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	cmd := exec.CommandContext(ctx, "go", append(args, "-overlay", o.overlay, "-o", binary)...)
	cmd.Dir = filepath.Join(o.root, dir)
	cmd.Env = append(os.Environ(), "GOGC=400") // speeds up the compiler
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s with the patches: %w: %s\n%s", dir, err, out, fmt.Sprintf(overlay.HowToRenew, patchDir))
	}
	return binary, nil
}

// catch runs the rig against a mutant, and returns the output line that shows that it detected the
// fault.
func (o options) catch(ctx context.Context, m bug, binary string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "mutant-"+m.name+"-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	var cmd *exec.Cmd
	if m.rig == goTest {
		cmd = exec.CommandContext(ctx, binary, m.args...)
		cmd.Dir = filepath.Join(o.root, m.pkg)
	} else {
		args := append(slices.Clone(m.args), "-dir", dir, "-"+m.program, binary)
		for _, p := range m.needs {
			args = append(args, "-"+p, filepath.Join(o.rigs, p))
		}
		cmd = exec.CommandContext(ctx, filepath.Join(o.rigs, m.rig), args...)
	}
	cmd.Env = append(os.Environ(), mutantEnv+"="+m.name, effort.FullEnv+"=1")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	// The output is the evidence. On finding a loss, some rigs exit with success and others fail.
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
