package app

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"time"
)

// supervisor is the service manager that has started the program and wants to hear how it
// is: systemd, for units of Type=notify, or Windows'. It is nil if there is none, and nothing
// is told.
type Supervisor struct {
	report           func(state string) error
	requests         <-chan os.Signal // what it wants, if it sends no signals
	watchdogInterval time.Duration    // how often it is to hear that the program is alive; 0: it does not watch
	quit             chan struct{}
}

// States as systemd calls them.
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

// systemdSupervisor returns the systemd that has started this process, if it says that it listens.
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

// heed adds what the service manager asks for to the signals.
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

// ready says that the program serves, and as long as alive returns that it is alive.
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
					_ = s.report(StateAlive) // one that is missing is noticed there
				case <-s.quit:
					tick.Stop()
					return
				}
			}
		}()
	}
	return err
}

// stopping says that the program ends by its own will. It is called once.
func (s *Supervisor) stopping() {
	if s != nil {
		close(s.quit)
		_ = s.report(StateStopping) // the end is noticed without it
	}
}
