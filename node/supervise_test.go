//go:build !windows

package node

import (
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

// The service manager is notified that the program is ready, then periodically that it is alive.
// The notifications stop when the program hangs.
func TestSupervisor(t *testing.T) {
	if systemdSupervisor() != nil {
		t.Fatal("there is a service manager though nothing says so")
	}
	socket := filepath.Join(t.TempDir(), "notify")
	heard, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer heard.Close()
	hear := func(within time.Duration) string {
		t.Helper()
		if err := heard.SetReadDeadline(time.Now().Add(within)); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 100)
		n, err := heard.Read(b)
		if err != nil {
			return ""
		}
		return string(b[:n])
	}
	t.Setenv("NOTIFY_SOCKET", socket)
	t.Setenv("WATCHDOG_USEC", "30000")
	s := systemdSupervisor()
	var calls atomic.Int32
	hangs := make(chan struct{})
	if err := s.ready(func() {
		if calls.Add(1) > 3 {
			<-hangs
		}
	}); err != nil {
		t.Fatal(err)
	}
	var got []string
	for len(got) < 4 {
		got = append(got, hear(time.Minute))
	}
	if want := [4]string{"READY=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"}; [4]string(got) != want {
		t.Errorf("heard %q, want %q", got, want)
	}
	if late := hear(100 * time.Millisecond); late != "" {
		t.Errorf("heard %q of a program that hangs", late)
	}
	s.stopping()
	if end := hear(time.Minute); end != "STOPPING=1" {
		t.Errorf("heard %q at the end", end)
	}
	close(hangs)
}

// A process that has merely inherited systemd's watchdog environment variables from its parent does
// not start a watchdog.
func TestSupervisorOfAnotherProcess(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/run/systemd/notify")
	t.Setenv("WATCHDOG_USEC", "30000000")
	t.Setenv("WATCHDOG_PID", "1")
	if s := systemdSupervisor(); s == nil || s.watchdogInterval != 0 {
		t.Errorf("%+v, want one that does not watch", s)
	}
}
