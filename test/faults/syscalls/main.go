//go:build linux && (amd64 || arm64)

// Command syscalls injects a fault at every system call with which the edge changes its store. Each run of the
// workload, called a cycle, hits one call: the first, the second and so on, for each kind of call
// and file. The edge is killed before the call, or in the middle of it if it is a write. Or the
// call fails with EIO, or with ENOSPC where a full disk could cause that. Then the edge is started
// again without faults. Everything that was acknowledged must be there byte for byte, and nothing
// that was never sent may be there.
//
// The workload is: start on a store that a killed edge left behind, create a stream, publish,
// consume, delete a message, purge, delete a stream, stop (which makes checkpoints), start again,
// publish, consume. The whole sweep is repeated with an edge that starts without a store.
//
//	go run ./test/faults/syscalls                        # every call
//	go run ./test/faults/syscalls -most 50               # some of them, at random
//	go run ./test/faults/syscalls -tags small_budgets    # with checkpoints all the time
//	go run ./test/faults/syscalls -only 'fdatasync wal'  # calls whose kind matches
//	go run ./test/faults/syscalls -part 2/10             # the second of ten runs that try every call
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/trap"
)

type options struct {
	sample   int
	most     int
	part     part
	seed     uint64
	only     *regexp.Regexp
	modes    []string
	parallel int
	programs rig.Programs
}

// The kinds of fault that can be injected at a system call.
const (
	modeKill   = "kill"
	modeTorn   = "torn"
	modeEIO    = "EIO"
	modeENOSPC = "ENOSPC"
)

var allModes = []string{modeKill, modeTorn, modeEIO, modeENOSPC}

// modesOf returns the kinds of fault that can be injected into a system call.
func modesOf(name string) []string {
	switch name {
	case "pwrite64":
		return allModes
	case "write", "pwritev", "openat", "mkdirat", "renameat", "renameat2", "linkat", "fallocate", "ftruncate", "fsync", "fdatasync":
		return []string{modeKill, modeEIO, modeENOSPC}
	}
	return []string{modeKill, modeEIO}
}

// keeps lists the system calls whose failure must make the edge exit, because earlier writes may
// have been lost.
var keeps = []string{"write", "pwrite64", "pwritev", "fsync", "fdatasync", "sync_file_range", "msync"}

func main() {
	trap.Child()
	rig.Main("sweep", run)
}

func run(ctx context.Context, args []string) (err error) {
	var o options
	c := rig.NewCommand("sweep")
	c.IntVar(&o.sample, "sample", 0, "so many calls of each kind and mode, chosen at random (default: all)")
	c.IntVar(&o.most, "most", 0, "at most so many calls in all, chosen at random")
	tags := c.String("tags", "", "build tags for the edge; with small_budgets it makes checkpoints all the time")
	c.Uint64Var(&o.seed, "seed", 0, "of the random choice (default: the clock)")
	c.TextVar(&o.part, "part", part{n: 1, of: 1}, "with 3/10 the third of ten parts: ten short runs instead of a long one")
	only := c.String("only", "", "only calls whose kind, such as \"fsync wal/\", matches this `expression`")
	c.Choice(&o.modes, "modes", allModes, "what is done")
	c.IntVar(&o.parallel, "parallel", runtime.NumCPU(), "cycles at the same time")
	if err := c.Parse(args); err != nil {
		return err
	}
	if o.only, err = regexp.Compile(*only); err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	if o.seed == 0 {
		o.seed = uint64(time.Now().UnixNano())
	}
	if *tags != "" {
		if c.Edge != "" {
			return errors.New("-tags builds an edge of its own: leave -edge out")
		}
		c.Tags = []string{*tags}
	}
	if o.parallel < 1 {
		return errors.New("-parallel must be at least 1")
	}
	c.Timeout = time.Hour
	return c.Work(ctx, o.all)
}

// all injects faults at the system calls of an edge that starts on an existing store, and then at
// those of an edge that starts without a store.
func (o options) all(ctx context.Context, dir string, programs rig.Programs) error {
	o.programs = programs
	old, err := makeBase(ctx, dir, o.programs)
	if err != nil {
		return fmt.Errorf("make the store to begin with: %w", err)
	}
	bases := []*start{old, {name: "no store", truth: newTruth()}}
	var points []point
	for _, b := range bases {
		p, err := o.points(ctx, dir, b)
		if err != nil {
			return fmt.Errorf("count the calls, beginning with %s: %w", b.name, err)
		}
		points = append(points, p...)
	}
	if len(points) == 0 {
		return errors.New("no call matches")
	}
	r := rand.New(rand.NewPCG(o.seed, 1))
	r.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
	if o.most > 0 && len(points) > o.most {
		points = points[:o.most]
	}
	return o.sweep(ctx, dir, o.part.take(points))
}

// start describes the store on which a run of the workload begins.
type start struct {
	name  string
	store string // the directory that is copied to make the store; if empty, the edge starts without one
	truth *truth
}

// makeBase makes a store with checkpoints and later log records, as a killed edge leaves it.
func makeBase(ctx context.Context, dir string, programs rig.Programs) (*start, error) {
	b := &start{name: "a killed edge's store", store: filepath.Join(dir, "base"), truth: newTruth()}
	s, err := newSite(filepath.Join(dir, "base-site"), programs)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	s.EdgeStore = b.store
	if err := s.WriteEdgeConfig(""); err != nil {
		return nil, err
	}
	consume := func(n int) error {
		c, err := connect(s.EdgeURL(), b.truth)
		if err != nil {
			return err
		}
		defer c.nc.Close()
		return errors.Join(c.publish(ctx, keepStream, 20), c.consume(ctx, n))
	}
	if err := s.StartEdge(); err != nil {
		return nil, err
	}
	if err := errors.Join(fill(ctx, s.EdgeURL(), b.truth), consume(12), s.Edge.Stop(patience)); err != nil {
		return nil, err
	}
	if err := s.StartEdge(); err != nil {
		return nil, err
	}
	return b, consume(8)
}

func newSite(dir string, programs rig.Programs) (*rig.Site, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	// The hub never answers, but configuring one makes the edge create a device key.
	s := &rig.Site{Dir: dir, Programs: programs, Exports: []rig.Export{{Stream: keepStream, To: keepStream}}}
	return s, s.Prepare()
}

// point identifies the system call at which a fault is injected: the nth call of its kind.
type point struct {
	start *start
	kind  string // the system call's name and the file that it changes
	n     int
	mode  string
}

func (p point) String() string {
	return fmt.Sprintf("%s at %s, number %d, beginning with %s", p.mode, p.kind, p.n, p.start.name)
}

// identifier matches the parts of file names that differ between runs: group IDs and random
// suffixes.
var identifier = regexp.MustCompile(`[0-9a-f]{16}|[0-9]{4,}`)

// kind returns the text that classifies a system call: its name, and its file's path within the
// store.
func kind(store string, c trap.Call) string {
	rel, err := filepath.Rel(store, c.Path)
	if err != nil {
		rel = c.Path
	}
	rel = identifier.ReplaceAllString(rel, "*")
	if filepath.Ext(rel) == "" && c.Name == "fsync" {
		rel += "/"
	}
	return c.Name + " " + rel
}

// points runs the workload once without faults, counts its system calls, and chooses those at which
// to inject faults.
func (o options) points(ctx context.Context, dir string, b *start) ([]point, error) {
	site, err := newSite(filepath.Join(dir, "count"), o.programs)
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(site.Dir)
	c := &cycle{site: site, point: point{start: b}, counts: map[string]int{}}
	defer site.Close()
	if err := c.run(ctx); err != nil {
		return nil, err
	}
	fmt.Printf("syscalls: beginning with %s: %d calls of %d kinds change the store; %d acknowledged, found %d\n",
		b.name, c.total(), len(c.counts), c.tally.acknowledged, c.tally.found)
	r := rand.New(rand.NewPCG(o.seed, 0))
	var out []point
	for _, k := range slices.Sorted(mapKeys(c.counts)) {
		name, _, _ := strings.Cut(k, " ")
		if !o.only.MatchString(k) {
			continue
		}
		for _, mode := range modesOf(name) {
			if !slices.Contains(o.modes, mode) {
				continue
			}
			ns := r.Perm(c.counts[k])
			if o.sample > 0 && len(ns) > o.sample {
				ns = ns[:o.sample]
			}
			slices.Sort(ns)
			for _, n := range ns {
				out = append(out, point{start: b, kind: k, n: n + 1, mode: mode})
			}
		}
	}
	return out, nil
}

// result sums up the runs of the workload for one kind of system call and one kind of fault.
type result struct {
	points, reached, acknowledged, found int
	codes                                map[int]int // number of runs by the edge's exit code; runs in which the edge did not exit are counted under the constant running
	slowest                              time.Duration
}

const running = -2

// sweep runs the workload once for each of the chosen system calls, with a fault at that call.
func (o options) sweep(ctx context.Context, dir string, points []point) error {
	begun := time.Now()
	results := map[string]*result{}
	refusals := map[string]int{}
	var mu sync.Mutex
	var failures []error
	queue := make(chan point)
	var wg sync.WaitGroup
	for w := range o.parallel {
		wg.Go(func() {
			for p := range queue {
				sub := filepath.Join(dir, fmt.Sprintf("worker-%d", w))
				c, err := o.reach(ctx, sub, p)
				mu.Lock()
				if err != nil {
					kept := filepath.Join(dir, fmt.Sprintf("failure-%d", len(failures)+1))
					if e := os.Rename(sub, kept); e != nil {
						kept = sub
					}
					err = fmt.Errorf("%v: %w (store and log are in %s)", p, err, kept)
					fmt.Println("syscalls: FAILED:", err)
					failures = append(failures, err)
				}
				if c != nil {
					key := p.mode + " " + p.kind
					if results[key] == nil {
						results[key] = &result{codes: map[int]int{}}
					}
					results[key].add(c)
					for what, n := range c.truth.refused {
						what, _, _ = strings.Cut(identifier.ReplaceAllString(strings.ReplaceAll(what, sub, ""), "*"), "/edge-store")
						refusals[what] += n
					}
				}
				mu.Unlock()
				os.RemoveAll(sub)
			}
		})
	}
feed:
	for _, p := range points {
		mu.Lock()
		enough := len(failures) >= 60
		mu.Unlock()
		if enough {
			break
		}
		select {
		case queue <- p:
		case <-ctx.Done():
			break feed
		}
	}
	close(queue)
	wg.Wait()
	return errors.Join(report(points, results, refusals, time.Since(begun), o.seed), ctx.Err(), errors.Join(failures...))
}

// reach runs the workload until it makes the chosen call. Runs differ in their number of calls,
// because timing decides which records share a write and a sync. So after a run that made too few,
// the next one takes the last call of that kind that was made.
func (o options) reach(ctx context.Context, dir string, p point) (*cycle, error) {
	for late, missed := 0, 0; ; {
		c, err := o.cycle(ctx, dir, p)
		switch {
		case errors.Is(err, errLate) && late < tries-1:
			late++
			fmt.Printf("syscalls: again: %v: %v\n", p, errLine(err))
		case err == nil && !c.reached && missed < misses:
			missed++
			p.n = max(1, c.counts[p.kind])
		default:
			return c, err
		}
		os.RemoveAll(dir)
	}
}

// errLine is the first line of an error, without the edge's log.
func errLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

func (r *result) add(c *cycle) {
	r.points++
	if c.reached {
		r.reached++
		r.codes[c.code]++
		r.slowest = max(r.slowest, c.ended)
	}
	if c.tally != nil {
		r.acknowledged += c.tally.acknowledged
		r.found += c.tally.found
	}
}

// report prints a line for each kind of system call and fault, and a line with the totals.
func report(points []point, results map[string]*result, refusals map[string]int, took time.Duration, seed uint64) error {
	var sum result
	for _, key := range slices.Sorted(mapKeys(results)) {
		r := results[key]
		var ends []string
		for _, code := range slices.Sorted(mapKeys(r.codes)) {
			switch what := fmt.Sprintf("exit %d: %d", code, r.codes[code]); code {
			case running:
				ends = append(ends, fmt.Sprintf("went on: %d", r.codes[code]))
			case -1:
				ends = append(ends, fmt.Sprintf("killed: %d", r.codes[code]))
			default:
				ends = append(ends, what)
			}
		}
		slow := ""
		if r.slowest > 0 {
			slow = fmt.Sprintf(", the slowest after %v", r.slowest.Round(time.Millisecond))
		}
		fmt.Printf("  %-46s %3d points, %3d reached; %s%s\n", key, r.points, r.reached, strings.Join(ends, ", "), slow)
		sum.points += r.points
		sum.reached += r.reached
		sum.acknowledged += r.acknowledged
		sum.found += r.found
	}
	for _, what := range slices.Sorted(mapKeys(refusals)) {
		fmt.Printf("  refused %d times: %s\n", refusals[what], what)
	}
	fmt.Printf("syscalls: %d of %d points, %d reached, in %v (seed %d); acknowledged %d, found %d\n",
		sum.points, len(points), sum.reached, took.Round(time.Second), seed, sum.acknowledged, sum.found)
	if 10*sum.reached < 9*len(points) {
		return fmt.Errorf("only %d of %d points were reached: the script does not make the same calls each time", sum.reached, len(points))
	}
	if sum.acknowledged != sum.found {
		return fmt.Errorf("%d acknowledged, %d found", sum.acknowledged, sum.found)
	}
	return nil
}

func mapKeys[K cmp.Ordered, V any](m map[K]V) func(func(K) bool) {
	return func(yield func(K) bool) {
		for k := range m {
			if !yield(k) {
				return
			}
		}
	}
}
