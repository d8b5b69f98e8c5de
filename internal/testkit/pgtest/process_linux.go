package pgtest

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// nobody runs the server in place of root, whom PostgreSQL refuses.
const nobody = 65534

// programDir returns the directory of PostgreSQL's programs, or "". Debian's is not in PATH.
func programDir() string {
	if dir := os.Getenv(ProgramsVariable); dir != "" {
		return dir
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		return filepath.Dir(found[len(found)-1])
	}
	if path, err := exec.LookPath("initdb"); err == nil {
		return filepath.Dir(path)
	}
	return ""
}

func attributes() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() == 0 {
		a.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return a
}

// handOver gives a file to the server's user.
func handOver(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Chown(path, nobody, nobody)
}

// Pause stops all processes of the server. Its connections stay open, and get no answer.
func (s *Server) Pause() { s.signalAll(syscall.SIGSTOP) }

// Resume ends a [Server.Pause].
func (s *Server) Resume() { s.signalAll(syscall.SIGCONT) }

func (s *Server) signalAll(signal syscall.Signal) {
	if s.process.Signal(signal) != nil {
		return // it has ended
	}
	for pid := range s.processes() {
		_ = syscall.Kill(pid, signal) // a backend may have ended
	}
}

// CPU returns the processor time that the server has used since its start.
func (s *Server) CPU() (sum time.Duration) {
	for _, used := range s.processes() {
		sum += used
	}
	return sum
}

// PIDs returns the IDs of the server's process and of its children.
func (s *Server) PIDs() []int { return slices.Collect(maps.Keys(s.processes())) }

// BytesRead returns how much the server has read from the disk, and not from the kernel's cache.
func (s *Server) BytesRead() (sum int64) {
	for _, pid := range s.PIDs() {
		counts, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "io")) // the process may just have ended
		_, rest, _ := strings.Cut(string(counts), "\nread_bytes: ")
		number, _, _ := strings.Cut(rest, "\n")
		n, _ := strconv.ParseInt(number, 10, 64)
		sum += n
	}
	return sum
}

// processes returns the processor time of the server and of each of its children, by process ID.
// Each child has a process group of its own, so only /proc can list them.
func (s *Server) processes() map[int]time.Duration {
	const parent, firstTime, times, tick = 1, 11, 4, 10 * time.Millisecond // see proc_pid_stat(5)
	found := map[int]time.Duration{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		stat, _ := os.ReadFile(path)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(fields) < firstTime+times || pid != s.process.Pid && fields[parent] != strconv.Itoa(s.process.Pid) {
			continue
		}
		for _, field := range fields[firstTime : firstTime+times] {
			ticks, _ := strconv.Atoi(field)
			found[pid] += time.Duration(ticks) * tick
		}
	}
	return found
}
