package node

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"time"
)

// Supervisor reports the program's state to the service manager that started it: systemd with a
// unit of Type=notify, or the Windows service manager. A nil Supervisor does nothing.
type Supervisor struct {
	report           func(state string) error
	requests         <-chan os.Signal // requests of a service manager that cannot send signals
	watchdogInterval time.Duration    // interval between watchdog notifications; 0: no watchdog
	quit             chan struct{}
}

// The states that the program reports to the service manager, named as in systemd's notification
// protocol.
const (
	StateReady    = "READY=1"
	StateAlive    = "WATCHDOG=1"
	StateStopping = "STOPPING=1"
)

// NewSupervisor returns a supervisor without a watchdog. The service manager sends its requests
// on the channel, as signals, and receives the program's states through report.
func NewSupervisor(requests <-chan os.Signal, report func(state string) error) *Supervisor {
	return &Supervisor{requests: requests, report: report, quit: make(chan struct{})}
}

// systemdSupervisor returns a supervisor for systemd, or nil if NOTIFY_SOCKET is not set.
func systemdSupervisor() *Supervisor {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}
	s := NewSupervisor(nil, func(state string) error { return notify(socket, state) })
	usec, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64)
	if pid := os.Getenv("WATCHDOG_PID"); err == nil && usec > 0 && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
		s.watchdogInterval = time.Duration(usec) * time.Microsecond / 3
	}
	return s
}

func notify(socket, state string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return fmt.Errorf("%s: %w", state, err)
	}
	defer conn.Close()
	_, err = conn.Write([]byte(state))
	return err
}

// mergeRequests returns a channel that delivers both the signals and the service manager's
// requests.
func (s *Supervisor) mergeRequests(signals <-chan os.Signal) <-chan os.Signal {
	if s == nil || s.requests == nil {
		return signals
	}
	all := make(chan os.Signal)
	for _, from := range []<-chan os.Signal{signals, s.requests} {
		go func() {
			for sig := range from {
				all <- sig
			}
		}()
	}
	return all
}

// ready reports that the program is serving, and starts the watchdog. The watchdog calls alive
// before each notification, so notifications stop if alive blocks.
func (s *Supervisor) ready(alive func()) error {
	if s == nil {
		return nil
	}
	err := s.report(StateReady)
	if s.watchdogInterval > 0 {
		go func() {
			for tick := time.NewTicker(s.watchdogInterval); ; {
				select {
				case <-tick.C:
					alive()
					_ = s.report(StateAlive) // ignore the error: the service manager notices a missing notification
				case <-s.quit:
					tick.Stop()
					return
				}
			}
		}()
	}
	return err
}

// stopping reports that a graceful stop has begun. It must be called at most once.
func (s *Supervisor) stopping() {
	if s != nil {
		close(s.quit)
		_ = s.report(StateStopping) // ignore the error: the service manager notices the exit anyway
	}
}
