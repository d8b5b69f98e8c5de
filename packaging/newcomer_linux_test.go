package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

const (
	keystroke = 300 * time.Millisecond // time per keystroke, at 40 words a minute
	pasting   = 10 * time.Second       // copying a line from one terminal to another
	// cliHere tells a machine's process where the nats CLI is.
	cliHere = "PETIOLE_NATS_CLI"
)

// A newcomer installs a package on each of two fresh machines. Four commands then bring a sale
// from the shop to the hub, within two minutes in all and without editing a file.
func TestNewcomer(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	hub, shop := &machine{name: "hub", cmd: isolated(t)}, &machine{name: "shop", cmd: isolated(t)}
	cli := filepath.Join(t.TempDir(), "nats")
	command(t, "go", "build", "-C", "../test/interop", "-ldflags", "-s -w", "-o", cli, "github.com/nats-io/natscli/nats")
	hub.boot(t, cli)
	shop.boot(t, cli)
	command(t, "ip", strings.Fields(fmt.Sprintf("link add lan0 netns %d type veth peer name lan1 netns %d", hub.cmd.Process.Pid, shop.cmd.Process.Pid))...)
	hub.must(t, "ip address add 192.0.2.1/24 dev lan0 && ip link set lan0 up")
	shop.must(t, "ip address add 192.0.2.2/24 dev lan1 && ip link set lan1 up")

	began, typing := time.Now(), pasting
	typed := func(m *machine, line string) string {
		t.Helper()
		t.Logf("%4s# %s", m.name, line)
		typing += time.Duration(len(line)+1) * keystroke
		return m.must(t, line)
	}
	typed(hub, "dpkg -i petiole-hub_*_amd64.deb")
	typed(shop, "dpkg -i petiole-edge_*_amd64.deb")

	invitation := typed(hub, "petiole-hub invite store-42 --export 'pos.>=SALES'")
	join := regexp.MustCompile(`(?m)^petiole-edge join \S+$`).FindString(invitation)
	if join == "" {
		t.Fatalf("the invitation has no command to paste: %q", invitation)
	}
	t.Logf("shop# %.30s… (pasted)", join)
	shop.must(t, join)
	typed(shop, "nats pub pos.1.sale 'one coffee'")
	// The test is faster than a person, so the sale may not have arrived yet.
	const read = "nats -s 127.0.0.1:4223 stream get SALES 1"
	for hub.run(t, read).Error != "" && time.Since(began) < patience {
		time.Sleep(100 * time.Millisecond)
	}
	if got := typed(hub, read); !strings.Contains(got, "pos.1.sale") || !strings.Contains(got, "one coffee") {
		t.Errorf("the hub has another message:\n%s", got)
	}

	waiting := time.Since(began)
	t.Logf("%v of typing, %v of waiting", typing, waiting.Round(100*time.Millisecond))
	if typing+waiting >= 2*time.Minute {
		t.Error("that is not under two minutes")
	}
	hub.must(t, "cmp /etc/petiole/* /src/packaging/linux/hub.conf")
	shop.must(t, "cmp /etc/petiole/* /src/packaging/linux/edge.conf")
}

// machine is a process with its own root directory and network that runs shell commands.
type machine struct {
	name    string
	cmd     *exec.Cmd
	lines   *json.Encoder
	results *json.Decoder
}

// result is a command's output. Error is empty if it succeeded.
type result struct{ Output, Error string }

// boot starts the machine. It ends with the test, and its processes with it.
func (m *machine) boot(t *testing.T, cli string) {
	t.Helper()
	in, err1 := m.cmd.StdinPipe()
	out, err2 := m.cmd.StderrPipe()
	m.cmd.Stdout = t.Output()
	m.cmd.Env = append(m.cmd.Env, cliHere+"="+cli, "TMPDIR="+t.TempDir())
	if err := errors.Join(err1, err2, m.cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.cmd.Wait() }) // the test's context has killed it
	m.lines, m.results = json.NewEncoder(in), json.NewDecoder(out)
}

func (m *machine) run(t *testing.T, line string) (r result) {
	t.Helper()
	if err := errors.Join(m.lines.Encode(line), m.results.Decode(&r)); err != nil {
		t.Fatalf("%s has ended at %q: %v", m.name, line, err)
	}
	return r
}

func (m *machine) must(t *testing.T, line string) string {
	t.Helper()
	r := m.run(t, line)
	if r.Error != "" {
		t.Fatalf("%s# %s: %s\n%s", m.name, line, r.Error, r.Output)
	}
	return r.Output
}

// serveShell runs inside a simulated machine. It runs the command lines from standard input, starts
// the units that they ask systemd to start, and writes the results to standard error.
func serveShell(t *testing.T, packages string) {
	cli, err := os.ReadFile(os.Getenv(cliHere))
	if err != nil {
		t.Fatal(err)
	}
	enter(t, packages)
	t.Setenv("TMPDIR", "/tmp")
	mockSystemd(t)
	replaceFile(t, "/usr/bin/nats", string(cli), 0o755)
	started := regexp.MustCompile(`\bstart .*petiole-(\w+)\.service`)
	lines, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stderr)
	for line := ""; lines.Decode(&line) == nil; {
		replaceFile(t, asked, "", 0o666)
		sh := exec.CommandContext(t.Context(), "sh", "-c", line)
		sh.Dir, sh.Env = "/packages", []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/tmp"}
		out, err := sh.CombinedOutput()
		r := result{Output: string(out)}
		if err != nil {
			r.Error = err.Error()
		}
		for _, unit := range started.FindAllStringSubmatch(command(t, "cat", asked), -1) {
			start(t, unit[1])
		}
		if err := results.Encode(r); err != nil {
			t.Fatal(err)
		}
	}
}
