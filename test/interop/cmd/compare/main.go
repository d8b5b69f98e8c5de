// Compare runs the same random steps against Petiole's edge and nats-server, and compares what a
// client sees: responses, stored messages, deliveries and states. It shrinks each difference and
// prints it as a case that can be run again.
//
//	go run ./cmd/compare -for 1h               # any themes, one seed after the other
//	go run ./cmd/compare -theme batch+restart  # one theme
//	go run ./cmd/compare -seed 17 -count 1     # one seed
//	go run ./cmd/compare -v FILE               # a case, with all answers
//	go run ./cmd/compare -pair -for 1h         # a leaf and its hub, with Petiole at either end
//
// The exit status is 2 if there is a difference that is not in the table in meant.go.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	search
	dir     string
	verbose bool
	pair    bool
	hub     string
	files   []string
}

// errDifferent says that the servers differ.
var errDifferent = errors.New("edge and nats-server differ")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := mainErr(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		if errors.Is(err, errDifferent) {
			os.Exit(2)
		}
		os.Exit(1)
	}
}

func parse(args []string) (*options, error) {
	o := &options{report: os.Stdout}
	fs := flag.NewFlagSet("compare", flag.ContinueOnError)
	fs.Uint64Var(&o.first, "seed", 1, "first seed")
	fs.IntVar(&o.count, "count", 0, "seeds to try (default: as many as fit into the time)")
	fs.DurationVar(&o.limit, "for", time.Minute, "how long new seeds are begun")
	fs.IntVar(&o.steps, "steps", 25, "steps of a seed")
	fs.IntVar(&o.workers, "workers", 2, "pairs of servers")
	fs.StringVar(&o.theme, "theme", "", "what seeds are about: traits joined by + (default: any of "+strings.Join(themes, ", ")+")")
	fs.StringVar(&o.servers.Edge, "edge", "", "edge binary (default: built from this repository)")
	fs.StringVar(&o.servers.NatsServer, "nats-server", "", "nats-server binary (default: built from test/peer)")
	fs.BoolVar(&o.pair, "pair", false, "compare a leaf and its hub, with Petiole at either end, with a pair of nats-servers")
	fs.StringVar(&o.hub, "hub", "", "with -pair: hub binary (default: built from this repository)")
	fs.StringVar(&o.dir, "dir", os.TempDir(), "directory for the stores")
	fs.BoolVar(&o.verbose, "v", false, "with files: print steps and answers")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	o.files = fs.Args()
	if o.workers < 1 || o.steps < 1 || o.count < 0 {
		return o, errors.New("-workers and -steps must be at least 1, -count at least 0")
	}
	if o.theme != "" && !slices.ContainsFunc(themes, func(t string) bool { return strings.HasPrefix(o.theme+"+", strings.Split(t, "+")[0]+"+") }) {
		return o, fmt.Errorf("-theme %q: use one of %s, or other traits behind the first", o.theme, strings.Join(themes, ", "))
	}
	return o, nil
}

func mainErr(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp(o.dir, "compare-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := o.servers.Missing(ctx, work); err != nil {
		return err
	}
	o.work = work
	if o.pair {
		return runPairs(ctx, o)
	}
	if len(o.files) > 0 {
		return runFiles(o)
	}
	found, err := o.run(ctx)
	if err == nil && found > 0 {
		err = fmt.Errorf("%d times %w", found, errDifferent)
	}
	return err
}

// runFiles runs cases and prints their differences.
func runFiles(o *options) error {
	p, err := newPair(o.servers, o.work)
	if err != nil {
		return err
	}
	defer p.close()
	p.pace = careful
	if o.verbose {
		p.trace = func(format string, args ...any) { fmt.Printf(format, args...) }
	}
	var differ error
	for _, path := range o.files {
		steps, err := readCase(path)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(steps, func(s step) bool { return verbs[s.verb] == nil }) {
			return fmt.Errorf("%s is a case for a pair: add -pair", path)
		}
		d, err := p.run(steps)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if d != nil {
			fmt.Printf("%s: %s\n  %s\n", path, d.after, d)
			differ = errDifferent
		}
	}
	return differ
}

// runPairs runs the cases, or else the seeds, on pairs of a leaf and its hub.
func runPairs(ctx context.Context, o *options) error {
	own := rig.Programs{Edge: o.servers.Edge, Hub: o.hub}
	if err := own.Missing(ctx, o.work, true); err != nil {
		return err
	}
	s := &siteSearch{edge: own.Edge, hub: own.Hub, natsServer: o.servers.NatsServer, work: o.work, report: o.report, trace: o.verbose}
	var found int
	var err error
	if len(o.files) == 0 {
		found, err = s.run(ctx, &o.search)
	}
	for _, path := range o.files {
		differs, failed := s.runFile(path)
		if err = errors.Join(err, failed); differs {
			found++
		}
	}
	if err == nil && found > 0 {
		err = fmt.Errorf("%d times %w", found, errDifferent)
	}
	return err
}
