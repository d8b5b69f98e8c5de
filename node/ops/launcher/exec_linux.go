package launcher

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"petiole/storage/vfs"
)

// guardName is the guard's process name and its first argument. `--signal` looks for other names.
const guardName = "petiole-guard"

// startTime is how long a release must run for its start to count as a success.
const startTime = time.Minute

// Obstacle says why the edge with that store directory cannot take upgrades, or returns "".
func (p *Process) Obstacle(dir string) string {
	switch {
	case p.embedded:
		return "it is embedded in another program"
	case os.Geteuid() == 0:
		return "it runs as root; use the package's service"
	case os.Getenv(RestartsVariable) != "1":
		return "no service manager restarts it; use the package's service, which sets " + RestartsVariable + "=1"
	case p.installed == "":
		return "it cannot find its own program; mount /proc"
	case filepath.Clean(dir) != filepath.Clean(p.store.Root):
		return "its launcher cannot find the store; name it with -sd"
	case !ownedBy(dir, os.Geteuid()):
		return "its store directory belongs to another user; give it to the service's user"
	}
	return ""
}

// LaunchServer replaces the process with the release that has to serve. It returns if this program
// has to.
func (p *Process) LaunchServer(warn func(error)) {
	if p.launched {
		setName(filepath.Base(os.Args[0]))
		time.AfterFunc(startTime, p.ForgetStarts)
		return
	}
	if _, err := os.Lstat(p.store.Path(stateFile)); err != nil {
		return
	}
	Start{
		Store: p.store, Version: p.version, Boot: p.Boot(), Config: p.ConfigHash(), Now: time.Now(),
		Restarts: p.Obstacle(p.store.Root) == "", Exec: p.exec, Warn: warn,
	}.Run()
}

// exec is [Start.Exec].
func (p *Process) exec(r Release, trial time.Duration) error {
	program, err := p.open(r)
	if err != nil {
		return err
	}
	defer program.file.Close()
	if trial > 0 {
		return p.execTrial(program, trial)
	}
	if p.Obstacle(p.store.Root) == "" {
		if err := p.store.CountStart(r, p.Boot()); err != nil {
			return err
		}
	}
	return program.Exec()
}

// execTrial starts a guard, and replaces the process with the program.
func (p *Process) execTrial(program *Program, trial time.Duration) error {
	guard := exec.Command("/proc/self/exe", p.store.Root, trial.String(), strconv.Itoa(os.Getpid()))
	guard.Args[0], guard.Stderr = guardName, os.Stderr
	from, to, err := os.Pipe()
	if err != nil {
		return err
	}
	defer from.Close()
	defer to.Close()
	guard.Stdin = from
	if err := guard.Start(); err != nil {
		return err
	}
	defer func() { _, _ = guard.Process.Kill(), guard.Wait() }()
	pipe, err := syscall.Dup(int(to.Fd())) // the copy stays open in the new program
	if err != nil {
		return err
	}
	stderr, err := divertStderr(p.store.Path(stderrFile))
	if err != nil {
		return errors.Join(err, syscall.Close(pipe))
	}
	err = program.Exec(fmt.Sprintf("%s=%d %d %d", trialVariable, pipe, guard.Process.Pid, stderr))
	return errors.Join(err, restoreStderr(stderr), syscall.Close(pipe))
}

// divertStderr sends standard error to a file, and returns a copy of the earlier descriptor. The runtime
// has no other place for a crash before the main function.
func divertStderr(path string) (earlier int, _ error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	earlier, err = syscall.Dup(syscall.Stderr)
	if err != nil {
		return 0, err
	}
	return earlier, syscall.Dup3(int(f.Fd()), syscall.Stderr, 0)
}

func restoreStderr(earlier int) error {
	return errors.Join(syscall.Dup3(earlier, syscall.Stderr, 0), syscall.Close(earlier))
}

// Exec replaces the process with the program, and adds env to its environment. Only its owner may
// do that.
func (g *Program) Exec(env ...string) error {
	if os.Geteuid() == 0 {
		return fmt.Errorf("release %s never runs as root: start the edge as the store's owner", g.version)
	}
	fd, err := syscall.Dup(int(g.file.Fd()))
	if err != nil {
		return err
	}
	err = syscall.Exec("/proc/self/fd/"+strconv.Itoa(fd), os.Args, append(g.launcher.environment(os.Environ(), g.version), env...))
	return errors.Join(fmt.Errorf("execute %s: %w", g.file.Name(), err), syscall.Close(fd))
}

// RunGuard guards a trial if the process was started for that, and reports whether it was.
func RunGuard() bool {
	if len(os.Args) != 4 || os.Args[0] != guardName {
		return false
	}
	trial, err := time.ParseDuration(os.Args[2])
	if err != nil {
		return false
	}
	setName(guardName)
	// A service manager signals all processes of the service. The guard still ends only with the trial.
	signal.Ignore(syscall.SIGHUP, syscall.SIGTERM)
	watchdog := make(chan os.Signal, 1)
	signal.Notify(watchdog, syscall.SIGABRT) // systemd's watchdog is quicker than the guard
	store, reason := Store{vfs.OS, os.Args[1]}, guard(os.Stdin, trial)
	if reason == "" {
		signal.Stop(watchdog) // waits for a signal that is on its way
		if len(watchdog) > 0 {
			store.NoteReason(Reason{Phrase: hung})
		}
		return true
	}
	store.NoteReason(Reason{Phrase: reason})
	for _, sig := range []syscall.Signal{syscall.SIGQUIT, syscall.SIGKILL} { // the first leaves a stack in the log
		if parent := os.Getppid(); strconv.Itoa(parent) == os.Args[3] { // otherwise the trial has ended
			_ = syscall.Kill(parent, sig)
			time.Sleep(time.Second)
		}
	}
	return true
}

// setName sets the name that ps shows. Without it, `--signal` still finds the process by -c.
func setName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

func inheritedFile(fd int) *os.File {
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), "pipe to the guard")
}
