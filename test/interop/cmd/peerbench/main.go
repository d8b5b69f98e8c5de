// Peerbench compares the performance of Petiole's edge and nats-server v2.15.4. Both get the same
// client (nats.go) and the same cases, on the same machine and disk. They run one at a time in
// alternating order, each in its own process with an empty store. Peerbench prints one table with
// the medians of both and their ratio. For a replay's rate it takes nats-server's best run, because some stall.
//
//	go run ./cmd/peerbench -count 5 -check
//	go run ./cmd/peerbench -run 'js-sync|request' -json result.json
//	go run ./cmd/peerbench -run js-publishers
//	go run ./cmd/peerbench -accounts 20 -check
//	go run ./cmd/peerbench -packaged -run core-1x1
//	go run ./cmd/peerbench -list
//
// A ratio above 1 means that Petiole's figure is the larger one. The column "better" says which
// direction is good. With -check the ratios must meet the targets in targets.go, which -list
// prints. Otherwise the exit status is 2. It is 1 if something could not be measured. Traffic stays
// on the loopback interface, or between two network namespaces of its own.
// A case that does not end is aborted, and its server is killed. After
// the time given with -limit, the whole run ends with the results so far.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/interop/programs"
)

type options struct {
	run        *regexp.Regexp
	count      int
	duration   time.Duration
	trickle    time.Duration
	messages   int
	accounts   int
	edges      int
	backlog    int
	bridged    int
	shops      int
	rows       int
	backup     int // megabytes
	csv        string
	dir        string
	edge       string
	hub        string
	packaged   bool
	old        rig.Programs // the predecessor's
	natsServer string
	mosquitto  string
	peers      []string
	jsonPath   string
	check      bool
	list       bool
	limit      time.Duration
	steal      float64
}

// errMissed says that Petiole missed a target of -check.
var errMissed = errors.New("targets were missed")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := mainErr(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "peerbench:", err)
		if errors.Is(err, errMissed) {
			os.Exit(2)
		}
		os.Exit(1)
	}
}

func parse(args []string) (options, error) {
	var o options
	fs := flag.NewFlagSet("peerbench", flag.ContinueOnError)
	run := fs.String("run", ".", "run only the cases whose name matches this regular `expression`")
	fs.IntVar(&o.count, "count", 3, "repetitions of each case; medians are reported")
	fs.DurationVar(&o.duration, "duration", 2*time.Second, "load time of one repetition of one case")
	fs.DurationVar(&o.trickle, "trickle", 2*time.Minute, "load time of the cases "+prefixTrickle+"*, which run once and side by side")
	fs.IntVar(&o.messages, "messages", 1_000_000, "what the stream holds that is busy in the cases "+prefixWait+"*")
	fs.IntVar(&o.accounts, "accounts", 0, "measure each case twice, the second time with clients in `n` accounts, of which one has the load")
	fs.IntVar(&o.edges, "edges", 2000, "how many edges the hub has in the case "+caseEdges)
	fs.IntVar(&o.shops, "shops", 100, "how many edges have a backlog in the case "+caseDrain)
	fs.IntVar(&o.rows, "rows", 20_000, "how many rows wait at each of them")
	fs.IntVar(&o.backlog, "backlog", 500_000, "how many messages wait at the edge in the cases "+prefixReplay+"*")
	fs.IntVar(&o.bridged, "bridged", 200_000, "how many messages wait at the edge in the case "+caseBridge)
	fs.IntVar(&o.backup, "backup", 1000, "`megabytes` in the stream of the cases js-backup and js-restore")
	fs.StringVar(&o.csv, "csv", "", "`file` or directory whose lines are the messages of the cases "+caseCompressed+", "+prefixTrickle+"sale*, "+prefixLine+"*-sales-* and "+prefixReplay+"*-rows (default: the sample messages)")
	fs.StringVar(&o.dir, "dir", os.TempDir(), "directory on the disk that is to be measured")
	fs.StringVar(&o.edge, "edge", "", "edge binary (default: built from this repository)")
	fs.StringVar(&o.hub, "hub", "", "hub binary for the cases r3-*, route-*, gateway-*, link-*, replay-*, line-* and trickle-* (default: built from this repository)")
	fs.BoolVar(&o.packaged, "packaged", false, "measure the packages' edge and hub")
	predecessor := fs.Bool("predecessor", false, "also measure the previous release, and report each figure that is a tenth worse now")
	fs.StringVar(&o.old.Edge, "old-edge", "", "its edge binary (default: built from this repository's history)")
	fs.StringVar(&o.old.Hub, "old-hub", "", "its hub binary")
	fs.StringVar(&o.natsServer, "nats-server", "", "nats-server binary (default: built from test/peer)")
	fs.StringVar(&o.mosquitto, "mosquitto", peerMosquitto, "mosquitto binary, measured with nats-server in the cases mqtt-* and trickle-*")
	peers := fs.String("peers", "nats-server,petiole", "servers to measure")
	fs.StringVar(&o.jsonPath, "json", "", "also write every sample to this `file` as JSON (- for standard output instead of the table)")
	fs.BoolVar(&o.check, "check", false, "compare the ratios with the targets, and fail if one is missed")
	fs.BoolVar(&o.list, "list", false, "list cases and targets, and run nothing")
	fs.DurationVar(&o.limit, "limit", 3*time.Hour, "time for the whole run")
	fs.Float64Var(&o.steal, "steal", 100, "measure a repetition again if a virtual machine's host took more than this `percentage` of the processors")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	var err error
	if o.run, err = regexp.Compile(*run); err != nil {
		return o, fmt.Errorf("-run: %w", err)
	}
	if named := o.edge != "" || o.hub != ""; o.packaged && named {
		return o, errors.New("-packaged builds edge and hub, so leave out -edge and -hub")
	}
	if o.limit <= 0 {
		return o, errors.New("-limit must be above 0")
	}
	if o.count < 1 || o.duration <= 0 || o.duration > time.Minute {
		return o, fmt.Errorf("-count must be at least 1 and -duration between 0 and 1m")
	}
	if o.trickle < salePause {
		return o, fmt.Errorf("-trickle must be at least %v", salePause)
	}
	if o.steal < 0 {
		return o, errors.New("-steal must not be negative")
	}
	if o.messages < 1000 || o.backlog < 1000 || o.bridged < 1000 {
		return o, errors.New("-messages, -backlog and -bridged must be at least 1000")
	}
	if o.edges < 1 || o.shops < 1 || o.rows < 1 {
		return o, errors.New("-edges, -shops and -rows must be at least 1")
	}
	if o.accounts < 0 || o.accounts > 1000 {
		return o, errors.New("-accounts must be between 0 and 1000")
	}
	o.peers = strings.Split(*peers, ",")
	for _, p := range o.peers {
		if p != peerPetiole && p != peerNATS {
			return o, fmt.Errorf("-peers: unknown server %q, use %s and %s", p, peerNATS, peerPetiole)
		}
	}
	if *predecessor {
		o.peers = append(o.peers, peerPredecessor)
	}
	return o, nil
}

func mainErr(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if o.list {
		return list(os.Stdout)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.limit, fmt.Errorf("the run took longer than -limit %v", o.limit))
	defer cancel()
	work, err := os.MkdirTemp(o.dir, "peerbench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	bin := filepath.Join(work, "bin")
	if o.packaged {
		o.edge, o.hub, err = unpackPrograms(ctx, bin)
		if err != nil {
			return err
		}
	}
	binaries, err := build(ctx, &o, bin)
	if err != nil {
		return err
	}
	if slices.Contains(o.peers, peerPredecessor) {
		if err := o.buildPredecessor(ctx, work); err != nil {
			return err
		}
	}
	rep := report{
		CSV: o.csv != "",
		Go:  runtime.Version(), CPUs: runtime.NumCPU(), Count: o.count, Seconds: o.duration.Seconds(),
	}
	if rep.FdatasyncMicros, err = probeDisk(work); err != nil {
		return err
	}
	started := time.Now()
	for _, c := range cases() {
		if !o.run.MatchString(c.name) || c.trickle != nil || c.crossings != nil {
			continue
		}
		rep.measure(ctx, &o, c, binaries, work)
		if o.accounts > 0 && c.name != casePublishers { // skip js-publishers, which has no target to check
			c.accounts = o.accounts
			rep.measure(ctx, &o, c, binaries, work)
		}
	}
	rep.measureTrickles(ctx, &o, binaries, work)
	rep.measureLines(ctx, &o, binaries, work)
	if len(rep.Samples) == 0 && len(rep.Failures) == 0 {
		return fmt.Errorf("-run %q matches none of the cases %s", o.run, strings.Join(names(), ", "))
	}
	fmt.Fprintf(os.Stderr, "measured for %v\n", time.Since(started).Round(time.Second))
	if err := rep.write(o.jsonPath, os.Stdout); err != nil {
		return err
	}
	missed, worse := 0, rep.comparePredecessor(os.Stderr)
	if o.check && o.jsonPath != "-" {
		fmt.Println()
	}
	if o.check {
		out := io.Writer(os.Stdout)
		if o.jsonPath == "-" {
			out = os.Stderr
		}
		plain := rep.in("")
		if missed, err = plain.judgeAll(out, o.run.MatchString); err != nil {
			return err
		}
		if o.accounts > 0 {
			fmt.Fprintf(out, "\nwith clients in %d accounts:\n", o.accounts)
			with := rep.in(inAccounts)
			with.excused = plain.missed
			more, err := with.judgeAll(out, o.run.MatchString)
			if err != nil {
				return err
			}
			missed += more
		}
	}
	if n := len(rep.Failures); n > 0 {
		return fmt.Errorf("%d measurements failed, first: %s", n, rep.Failures[0])
	}
	if missed += worse; missed > 0 {
		return fmt.Errorf("%d %w", missed, errMissed)
	}
	return nil
}

// measure runs the repetitions of one case, and records failures.
func (r *report) measure(ctx context.Context, o *options, c benchCase, binaries map[string]string, work string) {
	count := o.count
	if c.most > 0 {
		count = min(count, c.most)
	}
	name := c.name
	if c.accounts > 0 {
		name += inAccounts
	}
	for i := 0; i < count; {
		order := slices.Clone(o.peers)
		if c.mqtt && slices.Contains(order, peerNATS) {
			order = append(order, peerMosquitto)
		}
		if at := slices.Index(order, peerNATS); at >= 0 && c.bridged {
			order[at] = peerMosquitto
		}
		if i%2 == 1 {
			slices.Reverse(order)
		}
		kept, before := len(r.Samples), readTicks()
		for _, peer := range order {
			if ctx.Err() != nil {
				r.Samples = r.Samples[:kept]
				r.Failures = append(r.Failures, fmt.Sprintf("%s was run %d of %d times: %v", name, i, count, context.Cause(ctx)))
				return
			}
			fmt.Fprintf(os.Stderr, "%s %s %d/%d: ", name, peer, i+1, count)
			m, err := runPeer(ctx, c, peer, binaries, work, o)
			if err != nil {
				fmt.Fprintln(os.Stderr, "FAILED:", err)
				r.Failures = append(r.Failures, fmt.Sprintf("%s on %s: %v", name, peer, err))
				continue
			}
			fmt.Fprintln(os.Stderr, summary(m))
			r.Samples = append(r.Samples, sample{Case: name, Peer: peer, Metrics: m})
		}
		if stolen := readTicks().stolenSince(before); stolen > o.steal { // the hypervisor took too much CPU time from this machine, so discard this repetition for both servers, whatever its results
			fmt.Fprintf(os.Stderr, "%s %d/%d is repeated: the host took %.1f %% of the processors\n", name, i+1, count, stolen)
			r.Samples = r.Samples[:kept]
			continue
		}
		i++
	}
}

// list prints the benchmark cases and the targets that -check requires of them.
func list(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "case\tmetric\ttarget (petiole / nats-server)\t")
	for _, c := range cases() {
		any := false
		for _, t := range targets() {
			if t.name == c.name {
				fmt.Fprintf(tw, "%s\t%s\t%s\t\n", t.name, t.metric, t.want())
				any = true
			}
		}
		for _, g := range goals() {
			if g.name == c.name {
				fmt.Fprintf(tw, "%s\t%s\tat most %s; a time may be nats-server's\t\n", g.name, g.metric, figure(g.most))
				any = true
			}
		}
		if strings.HasPrefix(c.name, prefixWait) {
			fmt.Fprintf(tw, "%s\t%s\t%v more than beside an idle stream, or nats-server's\t\n", c.name, metricOther, otherMayWait)
			fmt.Fprintf(tw, "%s\t%s\t%v more, or nats-server's\t\n", c.name, metricOwn, ownMayWait)
		} else if !any {
			fmt.Fprintf(tw, "%s\t-\t-\t\n", c.name)
		}
	}
	return tw.Flush()
}

func names() []string {
	var out []string
	for _, c := range cases() {
		out = append(out, c.name)
	}
	return out
}

// build builds the servers whose paths the options do not give, and returns the path of each server
// by its name.
func build(ctx context.Context, o *options, dir string) (map[string]string, error) {
	p := programs.Programs{Edge: o.edge, NatsServer: o.natsServer}
	for name, path := range map[string]*string{peerPetiole: &p.Edge, peerNATS: &p.NatsServer} {
		if *path == "" && !slices.Contains(o.peers, name) {
			*path = "not needed"
		}
	}
	err := p.Missing(ctx, dir)
	if err == nil && slices.ContainsFunc(cases(), func(c benchCase) bool {
		return (c.replicated || c.hop != "" || c.replay != nil || c.trickle != nil || c.crossings != nil || c.runner != nil) && o.run.MatchString(c.name)
	}) {
		own := rig.Programs{Edge: p.Edge, Hub: o.hub}
		err = own.Missing(ctx, dir, true)
		o.hub = own.Hub
	}
	return map[string]string{peerPetiole: p.Edge, peerNATS: p.NatsServer, peerMosquitto: o.mosquitto}, err
}
