//go:build linux

package rig

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Process is one program under test, running in a process of its own. Its
// standard output and standard error go to a log file.
type Process struct {
	name    string
	logPath string
	logFrom int64 // where this process's output begins in the log
	cmd     *exec.Cmd
	done    chan struct{}
	once    sync.Once
	started time.Time
	ended   time.Time // when the process ended; set before done is closed
}

// Start runs the program at path with args and appends what it prints to the
// file logPath. The process is killed by the kernel if the rig dies before it.
func Start(name, logPath, path string, args ...string) (*Process, error) {
	return StartCmd(name, logPath, exec.Command(path, args...))
}

// StartCmd is like Start, for a command that the caller has prepared. StartCmd sets the command's
// output and its parent-death signal.
func StartCmd(name, logPath string, cmd *exec.Cmd) (*Process, error) {
	if err := os.MkdirAll(filepath.Dir(logPath), 0o755); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	logFile, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	defer logFile.Close()
	logFrom, err := logFile.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	cmd.Stdout, cmd.Stderr = logFile, logFile
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	p := &Process{name: name, logPath: logPath, logFrom: logFrom, cmd: cmd, done: make(chan struct{}), started: time.Now()}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		// The exit status is kept in cmd.ProcessState; Wait's error says
		// nothing beyond it.
		_ = cmd.Wait()
		p.ended = time.Now()
		close(p.done)
	}()
	return p, nil
}

// Name is the name given to Start.
func (p *Process) Name() string { return p.name }

// PID is the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Started is the moment just before the process was created.
func (p *Process) Started() time.Time { return p.started }

// Ended is the moment at which the process was seen to have ended, zero if it
// still runs.
func (p *Process) Ended() time.Time {
	if p.Alive() {
		return time.Time{}
	}
	return p.ended
}

// Signal sends the process a signal.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("send %v to %s: %w", s, p.name, err)
	}
	return nil
}

// Done is closed when the process has ended and was reaped.
func (p *Process) Done() <-chan struct{} { return p.done }

// Alive reports whether the process has not ended yet.
func (p *Process) Alive() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// ExitCode is the exit status once Done is closed, -1 when a signal ended the
// process or it still runs.
func (p *Process) ExitCode() int {
	if p.Alive() {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// Kill ends the process with SIGKILL, as a crash would, and waits until it is
// gone. Killing an ended process does nothing.
func (p *Process) Kill() {
	p.once.Do(func() {
		if p.Alive() {
			_ = p.cmd.Process.Kill()
		}
	})
	<-p.done
}

// Freeze stops the process with SIGSTOP. It returns when each thread is stopped, or is blocked in
// the kernel and will stop on its return. Afterwards the caller may only call Kill.
func (p *Process) Freeze() error { return p.freeze("TD") }

// Halt stops the process like Freeze, but also waits until no thread is in the kernel any more.
// SIGCONT resumes the process.
func (p *Process) Halt() error { return p.freeze("T") }

// freeze waits until every thread is in one of the given states of
// proc_pid_stat(5).
func (p *Process) freeze(states string) error {
	if err := p.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return fmt.Errorf("freeze %s: %w", p.name, err)
	}
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
		frozen, err := p.frozen(states)
		if err != nil {
			return fmt.Errorf("freeze %s: %w", p.name, err)
		}
		if frozen {
			return nil
		}
	}
	return fmt.Errorf("freeze %s: its threads still run 5 s after SIGSTOP", p.name)
}

func (p *Process) frozen(states string) (bool, error) {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.PID()))
	if err != nil || len(tasks) == 0 {
		return false, errors.Join(err, errors.New("it has ended"))
	}
	for _, t := range tasks {
		stat, err := os.ReadFile(t)
		if err != nil {
			return false, err
		}
		_, rest, ok := bytes.Cut(stat, []byte(") "))
		if !ok || len(rest) == 0 {
			return false, errors.New("unexpected /proc stat line")
		}
		if !strings.Contains(states, string(rest[:1])) {
			return false, nil
		}
	}
	return true, nil
}

// Stop asks the process to end with SIGTERM and waits at most grace before it
// kills it. It returns an error if the process had to be killed or ended with
// another status than 0.
func (p *Process) Stop(grace time.Duration) error {
	if p.Alive() {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	}
	select {
	case <-p.done:
	case <-time.After(grace):
		p.Kill()
		return fmt.Errorf("%s did not end within %v of SIGTERM and was killed; %s", p.name, grace, p.tailHint())
	}
	if code := p.ExitCode(); code != 0 {
		return fmt.Errorf("%s ended with status %d after SIGTERM; %s", p.name, code, p.tailHint())
	}
	return nil
}

// busy is the safety factor of [Allow]. Allow times a trivial run of the program to gauge the
// machine's load, and multiplies that time by busy.
const busy = 20

// Allow extends the time limit d for a busy machine. It measures the load by timing a trivial run
// of the program.
func Allow(d time.Duration, program string) time.Duration {
	began := time.Now()
	if err := exec.Command(program, "--version").Run(); err != nil {
		return d
	}
	return d + busy*time.Since(began)
}

// Log returns the last n bytes of what the process printed.
func (p *Process) Log(n int) string {
	b, err := os.ReadFile(p.logPath)
	if err != nil {
		return err.Error()
	}
	if len(b) > n {
		b = b[len(b)-n:]
	}
	return string(b)
}

// AwaitLog waits until the process has printed text.
func (p *Process) AwaitLog(text string, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(2 * time.Millisecond) {
		over := !p.Alive() || time.Now().After(deadline)
		b, err := os.ReadFile(p.logPath)
		if err != nil || bytes.Contains(b[min(p.logFrom, int64(len(b))):], []byte(text)) {
			return err
		}
		if over {
			return fmt.Errorf("%s has not logged %q; %s", p.name, text, p.tailHint())
		}
	}
}

func (p *Process) tailHint() string {
	return fmt.Sprintf("its log %s ends with:\n%s", p.logPath, p.Log(2000))
}

// Usage holds the CPU time and the memory that a process uses.
type Usage struct {
	CPU  time.Duration // user and system time, in steps of 10 ms
	RSS  int64         // resident set, bytes
	Anon int64         // the part of RSS that is not backed by files, in bytes
}

// Usage reads the process's CPU time and resident set from /proc.
func (p *Process) Usage() (Usage, error) {
	var u Usage
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		return u, fmt.Errorf("usage of %s: %w", p.name, err)
	}
	// The second field is the command in parentheses and may hold spaces;
	// utime and stime are the 14th and 15th fields (proc_pid_stat(5)).
	_, rest, ok := bytes.Cut(stat, []byte(") "))
	fields := strings.Fields(string(rest))
	if !ok || len(fields) < 22 {
		return u, fmt.Errorf("usage of %s: unexpected /proc stat line", p.name)
	}
	utime, err1 := strconv.ParseInt(fields[11], 10, 64)
	stime, err2 := strconv.ParseInt(fields[12], 10, 64)
	pages, err3 := strconv.ParseInt(fields[21], 10, 64)
	if err := errors.Join(err1, err2, err3); err != nil {
		return u, fmt.Errorf("usage of %s: %w", p.name, err)
	}
	const ticksPerSecond = 100 // USER_HZ, fixed in the Linux ABI
	u.CPU = time.Duration(utime+stime) * time.Second / ticksPerSecond
	u.RSS = pages * int64(os.Getpagesize())
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	if err != nil {
		return u, fmt.Errorf("usage of %s: %w", p.name, err)
	}
	_, anon, _ := strings.Cut(string(status), "RssAnon:")
	var kib int64
	if _, err := fmt.Sscan(anon, &kib); err != nil {
		return u, fmt.Errorf("usage of %s: no RssAnon in /proc status: %w", p.name, err)
	}
	u.Anon = kib << 10
	return u, nil
}

// IO reads a counter of /proc/PID/io (proc_pid_io(5)).
func (p *Process) IO(counter string) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.PID()))
	if err != nil {
		return 0, fmt.Errorf("read what %s has read and written: %w", p.Name(), err)
	}
	for line := range strings.Lines(string(b)) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), ": "); name == counter {
			var n int64
			_, err := fmt.Sscan(value, &n)
			return n, err
		}
	}
	return 0, fmt.Errorf("/proc/%d/io has no %s", p.PID(), counter)
}
