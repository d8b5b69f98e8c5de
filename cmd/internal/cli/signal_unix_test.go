//go:build !windows

package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/node"
)

// TestProcessesLike finds the parent of this test by its name and a prefix of its ID.
func TestProcessesLike(t *testing.T) {
	parent := strconv.Itoa(os.Getppid())
	comm, err := os.ReadFile("/proc/" + parent + "/comm")
	if err != nil {
		t.Skip(err)
	}
	name := strings.TrimSpace(string(comm))
	for _, begins := range []string{"", parent[:1], parent} {
		if pids, err := processesLike(name, begins); err != nil || !slices.Contains(pids, os.Getppid()) {
			t.Errorf("%q: %v, %v", begins, pids, err)
		}
	}
	tooLong := (parent + "0000000")[:8] // no process id has eight digits
	for begins, code := range map[string]int{"x": node.ExitUsage, "-1": node.ExitUsage, tooLong: node.ExitUnavailable, "0": node.ExitUnavailable} {
		if pids, err := processesLike(name, begins); node.ExitCode(err) != code {
			t.Errorf("%q: %v, %v", begins, pids, err)
		}
	}
}

// A stale pid file must not cause a signal to another program.
func TestPIDFileOfAnother(t *testing.T) {
	f := &Flags{program: Program{Server: node.Program{Program: config.Edge}}}
	if _, err := processName("self"); err != nil {
		t.Skip(err)
	}
	if err := f.checkPIDFile("edge.pid", os.Getppid()); node.ExitCode(err) != node.ExitUnavailable {
		t.Errorf("the parent is taken for an edge: %v", err)
	}
	if err := f.checkPIDFile("edge.pid", os.Getpid()); err != nil {
		t.Error(err)
	}
	for comm, own := range map[string]bool{"edge": true, "edge-1.2": true, "petiole-edge": true, "edge2": true, "sledge": false, "hub": false, "": false} {
		if isNamed(comm, "edge") != own {
			t.Errorf("%q is taken for an edge: %v", comm, !own)
		}
	}
}

func TestReadPID(t *testing.T) {
	file := filepath.Join(t.TempDir(), "p")
	if err := os.WriteFile(file, []byte("42\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for s, want := range map[string]int{"17": 17, file: 42, "x": 0, "-1": 0, "": 0} {
		if got, err := readPID(s); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: %d, %v", s, got, err)
		}
	}
}
