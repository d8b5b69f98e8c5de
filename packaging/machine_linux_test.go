package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/test/faults/rig"
)

// toolsHere tells a machine's process where the nats CLI and nats-server are.
const toolsHere = "PETIOLE_TOOLS"

// tools are the programs of test/peer that the manual uses.
var tools = []string{"nats", "nats-server"}

// toolPaths returns the tools' paths in Go's build cache.
var toolPaths = sync.OnceValues(func() (paths []string, err error) {
	if list := os.Getenv(toolsHere); list != "" {
		return filepath.SplitList(list), nil
	}
	for _, name := range tools {
		path, err := rig.Peer(context.Background(), name)
		if err != nil {
			return nil, err
		}
		paths = append(paths, path)
	}
	return paths, nil
})

// machine is a process with its own root directory and network that runs shell commands.
type machine struct {
	name    string
	cmd     *exec.Cmd
	lines   *json.Encoder
	results *json.Decoder
}

// result is a command's output. Error is empty if it succeeded.
type result struct{ Output, Error string }

// boot starts a machine, which runs the current test again. It ends with the test, and its processes with it.
func boot(t *testing.T, name string, env ...string) *machine {
	t.Helper()
	m := &machine{name: name, cmd: isolated(t)}
	paths, err := toolPaths()
	if err != nil {
		t.Fatal(err)
	}
	in, err1 := m.cmd.StdinPipe()
	out, err2 := m.cmd.StderrPipe()
	m.cmd.Stdout = t.Output()
	m.cmd.Env = slices.Concat(m.cmd.Env, env, []string{toolsHere + "=" + strings.Join(paths, ":"), "TMPDIR=" + t.TempDir()})
	if err := errors.Join(err1, err2, m.cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.cmd.Wait() }) // the test's context has killed it
	m.lines, m.results = json.NewEncoder(in), json.NewDecoder(out)
	return m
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

// serveShell runs inside a machine with packages. After each command line it starts and stops the
// units as the line has asked systemd to.
func serveShell(t *testing.T, packages string) {
	paths, _ := toolPaths() // from the environment
	mounts := map[string]string{share: os.Getenv(shareHere)}
	for i, name := range tools {
		mounts["/usr/bin/"+name] = paths[i]
	}
	enter(t, packages, mounts)
	t.Setenv("TMPDIR", "/tmp")
	mockSystemd(t)
	replaceFile(t, asked, "", 0o666)
	calls := regexp.MustCompile(`(?m)(?:^| )(start|stop|restart) .*petiole-(\w+)`)
	running := make(map[string]*service)
	serveLines(t, "/packages", []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/tmp"}, func() {
		for _, call := range calls.FindAllStringSubmatch(command(t, "cat", asked), -1) {
			verb, role := call[1], call[2]
			if verb != "start" && running[role] != nil {
				running[role].stop(t)
				delete(running, role)
			}
			if verb != "stop" && running[role] == nil {
				running[role] = start(t, role)
			}
		}
		replaceFile(t, asked, "", 0o666)
	})
}

// serveLines runs the command lines from standard input, and writes the results to standard error.
func serveLines(t *testing.T, dir string, env []string, afterEach func()) {
	lines, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stderr)
	for line := ""; lines.Decode(&line) == nil; {
		ctx, cancel := context.WithTimeout(t.Context(), 2*patience) // a line may compile the programs
		sh := exec.CommandContext(ctx, "sh", "-c", line)
		sh.Dir, sh.Env, sh.WaitDelay = dir, env, 10*time.Second
		out, err := sh.CombinedOutput()
		cancel()
		r := result{Output: string(out)}
		if err != nil {
			r.Error = err.Error()
		}
		afterEach()
		if err := results.Encode(r); err != nil {
			t.Fatal(err)
		}
	}
}
