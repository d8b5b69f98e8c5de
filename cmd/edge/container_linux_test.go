package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// TestSignalIntoContainer stops an edge in a container from outside. The edge's process ID differs
// outside the container, where the ID in its pid file belongs to another program.
func TestSignalIntoContainer(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file, pidFile := filepath.Join(dir, "edge.conf"), filepath.Join(dir, "edge.pid")
	text := fmt.Sprintf("listen: \"127.0.0.1:-1\"\npid_file: %q\njetstream { store_dir: %q }\n", pidFile, filepath.Join(dir, "store"))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	log := &logBuffer{more: make(chan struct{}, 1)}
	start := func(apart *syscall.SysProcAttr) (*exec.Cmd, error) {
		cmd := exec.CommandContext(t.Context(), self, "-c", file)
		cmd.Args[0] = "edge" // TestMain makes the test binary act as the program when it is started under this name
		cmd.Stderr, cmd.SysProcAttr = log, apart
		return cmd, cmd.Start()
	}
	edge, err := start(&syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	})
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.ENOSPC) {
		t.Logf("there may be no containers here (%v): the edge runs without", err)
		edge, err = start(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	log.await(t, `edge is ready`)

	other := exec.CommandContext(t.Context(), "sleep", "3600")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- other.Wait() }()
	if err := os.WriteFile(pidFile, []byte(strconv.Itoa(other.Process.Pid)), 0o600); err != nil {
		t.Fatal(err)
	}

	stop := exec.CommandContext(t.Context(), self, "--signal", "quit", "-c", file)
	stop.Args[0] = "edge"
	if out, err := stop.CombinedOutput(); err != nil {
		t.Fatalf("--signal quit: %v: %s", err, out)
	}
	if err := edge.Wait(); err != nil {
		t.Errorf("the edge ended with %v\n%s", err, log)
	}
	select {
	case err := <-ended:
		t.Errorf("the process that the pid file names has ended, too: %v", err)
	default:
	}
}
