package natscli

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
	"petiole/test/interop/programs"
)

var (
	cliFlag    = flag.String("nats", "", "nats CLI binary (default: built from test/peer)")
	serverFlag = flag.String("nats-server", "", "nats-server binary (default: built from test/peer)")
	edgeFlag   = flag.String("edge", "", "edge binary (default: built from this repository)")
	hubFlag    = flag.String("hub", "", "hub binary (default: built from this repository)")
	stepsFlag  = flag.String("steps", ".", "run only steps whose name matches this expression; the list of failures is not judged then")
	baseFlag   = flag.Bool("baseline-only", false, "run against nats-server only")
)

// leastShare is the minimum pass rate of the edge, among the steps that pass on nats-server.
const leastShare = 0.90

// TestCLI runs every step of the CLI script against nats-server and against the edge. A step that
// passes on nats-server must pass on the edge, unless expected-failures.txt lists it. A listed step
// that passes must be removed from that file.
func TestCLI(t *testing.T) {
	pick, err := regexp.Compile(*stepsFlag)
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	cli := *cliFlag
	if cli == "" {
		var err error
		if cli, err = rig.Peer(t.Context(), "nats"); err != nil {
			t.Fatal(err)
		}
	}
	p := programs.Programs{Edge: *edgeFlag, NatsServer: *serverFlag}
	if err := p.Missing(t.Context(), bin); err != nil {
		t.Fatal(err)
	}
	edge, server := p.Edge, p.NatsServer
	if pick.MatchString("auth") {
		t.Run("auth/nats-server", func(t *testing.T) { pushAndQuery(t, cli, server) })
		if !*baseFlag {
			t.Run("auth/edge", func(t *testing.T) { pushAndQuery(t, cli, edge) })
		}
	}
	own := rig.Programs{Edge: edge, Hub: *hubFlag}
	if pick.MatchString("leafnodes") && !*baseFlag {
		check(t, own.Missing(t.Context(), bin, true))
		t.Run("leafnodes", func(t *testing.T) { leafNodes(t, cli, server, edge, own.Hub) })
		if *stepsFlag == "leafnodes" {
			return
		}
	}
	if pick.MatchString("cluster") && !*baseFlag {
		check(t, own.Missing(t.Context(), bin, true))
		t.Run("cluster/commands", func(t *testing.T) { clusterCommands(t, cli, own.Hub) })
		t.Run("cluster/full-resolver", func(t *testing.T) { fullResolvers(t, own.Hub) })
		t.Run("cluster/memory-resolver", func(t *testing.T) { memoryResolvers(t, own.Hub) })
		if *stepsFlag == "cluster" {
			return
		}
	}
	// Run both servers at the same time, because steps mostly wait.
	var baseline, got []outcome
	var baseErr, edgeErr error
	var wg sync.WaitGroup
	wg.Go(func() { baseline, baseErr = runAll(t.TempDir(), "nats-server", server, cli, pick) })
	if !*baseFlag {
		wg.Go(func() { got, edgeErr = runAll(t.TempDir(), "edge", edge, cli, pick) })
	}
	wg.Wait()
	if err := errors.Join(baseErr, edgeErr); err != nil {
		t.Fatal(err)
	}
	for _, o := range baseline {
		if o.err != nil {
			t.Errorf("baseline: %s fails on nats-server: %v", o.name, o.err)
		}
	}
	if *baseFlag {
		return
	}
	expected := readExpected(t)
	passed, of := 0, 0
	for i, o := range got {
		if baseline[i].err != nil || o.anyway {
			continue
		}
		of++
		listed := slices.Contains(expected, o.name)
		switch {
		case o.err == nil:
			passed++
			if listed {
				t.Errorf("%s passes now: remove it from testdata/expected-failures.txt", o.name)
			}
		case listed:
			t.Logf("%s fails, as listed: %v", o.name, o.err)
		default:
			t.Errorf("%s: %v", o.name, o.err)
		}
	}
	if of == 0 {
		t.Fatalf("no step was judged (-steps %q)", *stepsFlag)
	}
	share := float64(passed) / float64(of)
	t.Logf("edge passes %d of %d steps that pass on nats-server: %.1f %%", passed, of, 100*share)
	if share < leastShare {
		t.Errorf("%.1f %% is under %.0f %%", 100*share, 100*leastShare)
	}
}

// users configures an ordinary user and a system user.
const users = `
authorization { users: [ { user: cli, password: p } ] }
no_auth_user: cli
system_account: SYS
accounts { SYS { users: [ { user: sys, password: p } ] } }
`

type outcome struct {
	name string
	err  error
	// anyway is true for a step that only sets something up. Such a step is not counted in the
	// results.
	anyway bool
}

// runAll starts the server binary on an empty store and runs the steps on it.
func runAll(dir, peer, binary, cli string, pick *regexp.Regexp) (out []outcome, err error) {
	data, err := filepath.Abs("testdata")
	if err != nil {
		return nil, err
	}
	vars := map[string]string{"DIR": filepath.Join(dir, "files"), "DATA": data}
	if err := os.Mkdir(vars["DIR"], 0o755); err != nil {
		return nil, err
	}
	port, err := rig.FreePort()
	if err != nil {
		return nil, err
	}
	conf, err := rig.WriteFile(dir, "server.conf", fmt.Sprintf(
		"listen: %q\nserver_name: cli\njetstream {\n  store_dir: %q\n}\n", rig.Addr(port), filepath.Join(dir, "js"))+users)
	if err != nil {
		return nil, err
	}
	proc, err := rig.Start(peer, filepath.Join(dir, "log"), binary, "-c", conf)
	if err != nil {
		return nil, err
	}
	defer proc.Kill()
	if err := rig.WaitReady(proc, rig.Addr(port), rig.StartTimeout); err != nil {
		return nil, err
	}
	url := "nats://" + rig.Addr(port)
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	vars["ID"] = nc.ConnectedServerId()
	steps, err := parseFile(filepath.Join(data, "commands.txt"), func(k string) string { return vars[k] })
	if err != nil {
		return nil, err
	}
	r := &runner{cli: cli, url: url, home: filepath.Join(dir, "home"), nc: nc}
	for _, s := range steps {
		if !pick.MatchString(s.name) {
			continue
		}
		err := r.run(s)
		if err == nil && !proc.Alive() {
			err = fmt.Errorf("%s ended with status %d", peer, proc.ExitCode())
		}
		out = append(out, outcome{s.name, err, s.anyway})
	}
	return out, proc.Stop(rig.StopTimeout)
}

// readExpected returns the names of the steps that expected-failures.txt lists. It ignores the
// reason that follows each name.
func readExpected(t *testing.T) []string {
	t.Helper()
	f, err := os.Open("testdata/expected-failures.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var names []string
	for scanner := bufio.NewScanner(f); scanner.Scan(); {
		line := strings.TrimSpace(scanner.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, reason, ok := strings.Cut(line, ": ")
		if !ok || reason == "" {
			t.Errorf("expected-failures.txt: %q gives no reason", line)
		}
		names = append(names, name)
	}
	return names
}

func TestParseRejects(t *testing.T) {
	for _, text := range []string{
		"a: pub x\na: pub y\n", "\twant x\n", "a: pub x\n\tfrown\n", "a: pub x\n\twant (\n", "no colon\n",
		"a: pub x\n\tbackground-on x\n", "a: pub 'x\n", "a: pub x\n\tsame one\n",
	} {
		if steps, err := parse(strings.NewReader(text), os.Getenv); err == nil {
			t.Errorf("parse(%q) = %v, want an error", text, steps)
		}
	}
}

// TestJudge proves that a step can fail: `true` and `false` stand in for the CLI.
func TestJudge(t *testing.T) {
	one := func(text string) step {
		steps, err := parse(strings.NewReader(text), os.Getenv)
		if err != nil {
			t.Fatal(err)
		}
		return steps[0]
	}
	for _, tt := range []struct {
		cli, text string
		pass      bool
	}{
		{"true", "a: x\n", true},
		{"false", "a: x\n", false},
		{"false", "a: x\n\texit 1\n", true},
		{"true", "a: x\n\texit 1\n", false},
		{"echo", "a: hello\n\twant hello\\n$\n", true},
		{"echo", "a: hello\n\ttty\n\tuntil hello\n", true},
		{"echo", "a: hello\n\ttty\n\tuntil goodbye\n", false},
		{"echo", "a: hello\n\twant goodbye\n", false},
		{"echo", "a: hello\n\tuntil goodbye\n", false},
		{"echo", "a: hello\n\tuntil hello\n", true},
		{"false", "a: x\n\tbefore y\n\texit 1\n", false},
		{"true", "a: x\n\tsame /dev/null testdata/stream.json\n", false},
	} {
		r := &runner{cli: tt.cli, url: "nats://127.0.0.1:1", home: t.TempDir()}
		if err := r.run(one(tt.text)); (err == nil) != tt.pass {
			t.Errorf("%s %q: %v, want pass %v", tt.cli, tt.text, err, tt.pass)
		}
	}
}
