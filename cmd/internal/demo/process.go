package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"petiole/internal/config"
)

// stopTimeout is how long a program may take to stop before it is killed. A program closes its link
// (up to 2 s) and its clients (5 s), then writes a checkpoint. That takes about thirty consecutive
// syncs, each of which can take tenths of a second on a shared disk. A cluster node also hands over
// its leaderships (5 s) and closes a second log.
const stopTimeout = 40 * time.Second

// process is a running edge or hub.
type process struct {
	name   string
	cmd    *exec.Cmd
	done   chan struct{} // closed when the process has exited
	killed bool          // the demo killed it, so its exit is not a failure
}

// start writes the configuration, starts the program and waits until it logs that it is ready. It
// also returns how long that took.
func (d *demo) start(ctx context.Context, program config.Program, name, conf string) (*process, time.Duration, error) {
	path := filepath.Join(d.dir, name+".conf")
	if err := os.WriteFile(path, []byte(conf), 0o600); err != nil {
		return nil, 0, err
	}
	logPath := filepath.Join(d.dir, name+".log")
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, 0, err
	}
	// The process is not bound to ctx, which would kill it. stop ends it cleanly, so that it can
	// save its state.
	cmd := exec.Command(*d.path(program), "-c", path)
	cmd.Args[0] = program.String()
	ready := &watcher{log: log, want: []byte(program.String() + " is ready"), found: make(chan struct{})}
	cmd.Stderr = ready
	began := time.Now()
	if err := cmd.Start(); err != nil {
		log.Close()
		return nil, 0, fmt.Errorf("start %s: %w", name, err)
	}
	p := &process{name: name, cmd: cmd, done: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the exit status is in cmd.ProcessState
		log.Close()
		close(p.done)
	}()
	select {
	case <-ready.found:
		d.started = append(d.started, p)
		return p, time.Since(began).Round(time.Millisecond), nil
	case <-p.done:
		text, _ := os.ReadFile(logPath)
		return nil, 0, fmt.Errorf("%s ended instead of serving (%s): %s", name, cmd.ProcessState, bytes.TrimSpace(text))
	case <-ctx.Done():
		p.kill()
		return nil, 0, fmt.Errorf("%s did not get ready: %w", name, context.Cause(ctx))
	}
}

// pid returns the process id.
func (p *process) pid() int { return p.cmd.Process.Pid }

// kill ends the process as a crash would, and returns when it is gone.
func (p *process) kill() {
	p.killed = true
	_ = p.cmd.Process.Kill() // Kill fails only if the process has already ended
	<-p.done
}

// stop asks the process to end and waits for it.
func (p *process) stop() error {
	if p.killed {
		return nil
	}
	if runtime.GOOS == "windows" { // Windows has no SIGTERM
		p.kill()
		return nil
	}
	select {
	case <-p.done:
		if !p.cmd.ProcessState.Exited() {
			return nil // not a failure: the user may have killed the process as an experiment
		}
	default:
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // Signal fails only if the process has already ended
	select {
	case <-p.done:
	case <-time.After(stopTimeout):
		p.kill()
		return fmt.Errorf("%s did not stop within %s and was killed", p.name, stopTimeout)
	}
	if !p.cmd.ProcessState.Success() {
		return fmt.Errorf("%s stopped with %s", p.name, p.cmd.ProcessState)
	}
	return nil
}

// watcher copies a process's log into a file, and closes found when the log contains want.
type watcher struct {
	log   *os.File
	want  []byte
	found chan struct{}
	once  sync.Once
	tail  []byte
}

// Write implements io.Writer.
func (w *watcher) Write(p []byte) (int, error) {
	w.tail = append(w.tail, p...)
	if bytes.Contains(w.tail, w.want) {
		w.once.Do(func() { close(w.found) })
	}
	w.tail = append(w.tail[:0], w.tail[max(0, len(w.tail)-len(w.want)):]...)
	return w.log.Write(p)
}

// find returns the path of the program in the directory of self. If it is not there, find builds it
// from source.
func (d *demo) find(ctx context.Context, program config.Program, self string) (string, error) {
	file := program.String()
	if runtime.GOOS == "windows" {
		file += ".exe"
	}
	for _, prefix := range []string{"", "petiole-"} { // installed packages name the programs with the prefix
		beside := filepath.Join(filepath.Dir(self), prefix+file)
		if fi, err := os.Stat(beside); err == nil && fi.Mode().IsRegular() {
			return beside, nil
		}
	}
	out := filepath.Join(d.dir, "bin", file)
	d.say("no %s program beside %s: building it", program, filepath.Base(self))
	cmd := exec.CommandContext(ctx, "go", "build", "-o", out, "petiole/cmd/"+program.String())
	if text, err := cmd.CombinedOutput(); err != nil {
		detail := strings.TrimSpace(string(text))
		if errors.Is(err, exec.ErrNotFound) {
			detail = "there is no go command"
		}
		return "", fmt.Errorf("cannot build the %[1]s program (%[2]w): %[3]s; run this in the source directory, put the %[1]s program beside this one, or name it with --%[1]s", program, err, detail)
	}
	return out, nil
}
