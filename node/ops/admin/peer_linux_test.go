package admin

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// listenEnv names the socket on which TestListensForProcess listens.
const listenEnv = "PETIOLE_TEST_LISTEN"

// TestListensForProcess is not a test of its own. TestProcessInContainer runs it as the child
// process that listens on a socket.
func TestListensForProcess(t *testing.T) {
	path := os.Getenv(listenEnv)
	if path == "" {
		return
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	fmt.Println("pid", os.Getpid())
	_, _ = os.Stdin.Read(make([]byte, 1)) // block until the parent test closes standard input
}

// TestProcessInContainer asks for the ID of a process that is number 1 in its own PID namespace.
func TestProcessInContainer(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestListensForProcess$")
	cmd.Env = append(os.Environ(), listenEnv+"="+path)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Skipf("this user may not make a process namespace: %v", err)
	}
	defer func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	}()
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil || line != "pid 1\n" {
		t.Fatalf("the other process says %q, %v", line, err)
	}
	pid, err := Process(t.Context(), path)
	if err != nil || pid != cmd.Process.Pid {
		t.Errorf("process %d, %v; want %d", pid, err, cmd.Process.Pid)
	}
}
