// Package pgtest runs a PostgreSQL server of a test's own, in a temporary directory and on a free
// loopback port. It never connects to another server.
package pgtest

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// RequiredVariable names the environment variable that turns the skip of [ForTest] into a failure.
const RequiredVariable = "PETIOLE_REQUIRE_POSTGRES"

// ProgramsVariable names the environment variable with the directory of PostgreSQL's programs, in place of Debian's.
const ProgramsVariable = "PETIOLE_POSTGRES_PROGRAMS"

// The login of [Server.URL]. It is no superuser.
const (
	User     = "petiole"
	Password = "pgtest-password"
)

// ErrMissing means that this machine cannot run the server.
var ErrMissing = errors.New("these tests need PostgreSQL on Linux; install it, as with apt-get install postgresql")

const startTimeout = 2 * time.Minute

// Server is one PostgreSQL server. TCP needs a password, and the unix socket needs none.
type Server struct {
	Dir  string // holds the data, the log and the unix socket
	Port int

	bin     string
	process *os.Process
	ended   chan struct{}
	pooler  *pooler // or nil
}

// ForTest returns a running server that ends with the test. Without PostgreSQL it skips the test.
func ForTest(t testing.TB) *Server {
	t.Helper()
	s, err := New("fsync=off")
	if errors.Is(err, ErrMissing) && os.Getenv(RequiredVariable) == "" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// New creates a server and starts it. Each setting has the form "name=value".
func New(settings ...string) (_ *Server, err error) {
	s := &Server{bin: programDir()}
	if s.bin == "" {
		return nil, ErrMissing
	}
	s.Port, err = freePort()
	if err != nil {
		return nil, err
	}
	s.Dir, err = os.MkdirTemp("", "pg-") // short, because a socket's path is limited
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	if err := handOver(s.Dir); err != nil {
		return nil, err
	}
	_, err = s.Run("", "initdb", "--username=postgres", "--encoding=UTF8", "--locale=C", "--no-sync", "--auth-local=trust", "--auth-host=scram-sha-256")
	if err != nil {
		return nil, err
	}
	if err := s.Start(settings...); err != nil {
		return nil, err
	}
	_, err = s.SQL("postgres", "CREATE USER "+User+" PASSWORD '"+Password+"'")
	return s, err
}

// portsTried keeps the servers of one process from choosing the same port.
var portsTried atomic.Int32

// freePort returns a port below the ephemeral range, so no connection takes it during a restart.
func freePort() (port int, err error) {
	for range 1000 {
		port = 6100 + (os.Getpid()*7+int(portsTried.Add(1)))%3000
		var l net.Listener
		l, err = net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
		if err == nil {
			return port, l.Close()
		}
	}
	return 0, err
}

// command prepares one of PostgreSQL's programs. Its environment names only this server.
func (s *Server) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, program), args...)
	cmd.Dir, cmd.SysProcAttr = s.Dir, attributes()
	cmd.Env = []string{
		"PGDATA=" + filepath.Join(s.Dir, "data"), "PGHOST=" + s.Dir, "PGPORT=" + strconv.Itoa(s.Port),
		"PGUSER=postgres", "PGCLIENTENCODING=UTF8", "TZ=UTC", "HOME=" + s.Dir,
	}
	return cmd
}

// Run runs a program such as pg_dump as the superuser, and returns its output.
func (s *Server) Run(input, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := s.command(program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, &stderr)
	}
	return string(out), nil
}

// SQL runs a script as the superuser. It returns a line for each row, with "|" between the values.
func (s *Server) SQL(database, script string) (string, error) {
	out, err := s.Run(script, "psql", "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1", database)
	return strings.TrimSuffix(out, "\n"), err
}

// CreateDatabase creates a database that [User] owns.
func (s *Server) CreateDatabase(name string) error {
	_, err := s.SQL("postgres", "CREATE DATABASE "+name+" OWNER "+User)
	return err
}

// URL returns the address of a database, with the login of [User].
func (s *Server) URL(database string) string {
	port := s.Port
	if s.pooler != nil {
		port = s.pooler.port
	}
	return fmt.Sprintf("postgres://%s:%s@127.0.0.1:%d/%s", User, Password, port, database)
}

// WriteFile writes a file that only the server's user may read, such as a key. It returns the path.
func (s *Server) WriteFile(name string, content []byte) (string, error) {
	path := filepath.Join(s.Dir, name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return "", err
	}
	return path, handOver(path)
}

// Start starts the server after a [Server.Crash], and waits until it accepts connections.
func (s *Server) Start(settings ...string) error {
	log, err := os.Create(filepath.Join(s.Dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	// With mmap a crash leaves nothing in /dev/shm.
	cmd := s.command("postgres", "-h", "127.0.0.1", "-k", s.Dir, "--dynamic_shared_memory_type=mmap")
	for _, setting := range settings {
		cmd.Args = append(cmd.Args, "--"+setting)
	}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	s.process, s.ended = cmd.Process, ended
	go func() {
		_ = cmd.Wait() // the log has the cause
		close(ended)
	}()
	for deadline := time.After(startTimeout); !strings.Contains(s.log(), "ready to accept connections"); {
		select {
		case <-ended:
			return fmt.Errorf("postgres ended at its start:\n%s", s.log())
		case <-deadline:
			return fmt.Errorf("postgres is not ready after %v:\n%s", startTimeout, s.log())
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

func (s *Server) log() string {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "log"))
	return string(text)
}

// Crash ends the server at once, without a checkpoint. The next start recovers from the log.
func (s *Server) Crash() {
	if s.process == nil {
		return
	}
	_ = s.process.Signal(syscall.SIGQUIT) // fails only if it has ended
	s.Resume()
	<-s.ended
	s.process = nil
}

// Close ends the server and removes its files.
func (s *Server) Close() {
	if s.pooler != nil {
		s.pooler.stop()
	}
	s.Crash()
	_ = os.RemoveAll(s.Dir)
}
