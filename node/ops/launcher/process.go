package launcher

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/release"
)

// RestartsVariable is 1 if a service manager restarts the edge after each exit code but 0.
const RestartsVariable = "PETIOLE_RESTARTS"

// The variables that a launcher sets.
const (
	launcherVariable = "PETIOLE_LAUNCHER" // its path; a program that finds it launches no other
	releaseVariable  = "PETIOLE_RELEASE"  // the version under which the program was signed
	trialVariable    = "PETIOLE_TRIAL"    // the descriptor of the pipe to the guard, the guard's process ID, and the descriptor of standard error
)

// checkTimeout limits a program's check of the configuration.
const checkTimeout = time.Minute

// Process is the running program: the installed one, or a release that it has launched.
type Process struct {
	store     Store
	config    []string // the files that configure the edge
	version   string
	installed string // the launcher's path
	launched  bool
	embedded  bool
	running   atomic.Bool // between BeginRun and EndRun

	trial *Trial // nil unless the process began as a trial
	beats *os.File
	guard *os.Process
}

// Trial describes the trial of the running program.
type Trial struct {
	Fallback Fallback
	Deadline time.Time // when the guard kills it
}

// Self describes this process. config names the files that configure the edge; they need not exist.
func Self(store Store, version string, config ...string) (*Process, error) {
	p := &Process{store: store, config: config, version: version, installed: os.Getenv(launcherVariable)}
	p.launched = p.installed != ""
	if !p.launched {
		p.installed, _ = os.Executable() // Obstacle reports an empty path
		return p, nil
	}
	if signed := os.Getenv(releaseVariable); signed != "" && signed != version {
		return nil, fmt.Errorf("this program is version %s, but was signed as %s: build the release again", version, signed)
	}
	var pipe, guard, stderr int
	if n, _ := fmt.Sscan(os.Getenv(trialVariable), &pipe, &guard, &stderr); n != 3 {
		return p, nil
	}
	st, err := store.Load()
	if st.Upgrade.Step != Tried {
		return nil, errors.Join(errors.New("the store records no trial: start the edge again"), err)
	}
	p.trial = &Trial{st.Upgrade.Fallback, time.Now().Add(release.TrialLimit(st.Upgrade.Trial))}
	p.beats = inheritedFile(pipe)
	p.guard, err = os.FindProcess(guard)
	return p, errors.Join(err, restoreStderr(stderr))
}

// Embedded describes a process of which the edge is only a part.
func Embedded(version string) *Process { return &Process{version: version, embedded: true} }

// Version returns the program's version.
func (p *Process) Version() string { return p.version }

// Launched reports whether the program is a release from the store.
func (p *Process) Launched() bool { return p.launched }

// Trial returns nil unless the process began as a trial.
func (p *Process) Trial() *Trial { return p.trial }

// Beat shows the guard that the trial is alive. If the guard is gone, the trial keeps its own deadline.
func (p *Process) Beat() { _, _ = p.beats.Write([]byte{0}) }

// DismissGuard ends the trial's guard.
func (p *Process) DismissGuard() {
	_ = p.beats.Close()
	go func() { _, _ = p.guard.Wait() }()
}

// Boot returns a text that changes when the machine restarts.
func (p *Process) Boot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, a power cut is reported as a crash
	return strings.TrimSpace(string(id))
}

// ConfigHash returns a text that changes with the files that configure the edge. So a launcher notices
// a withdrawn consent, although it may be too old to understand them. Lines of comments do not
// count, because a generated file may have the time in one.
func (p *Process) ConfigHash() string {
	hash := sha256.New()
	for _, path := range p.config {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
			text, _ := os.ReadFile(path) // an unreadable file counts as empty
			for line := range bytes.Lines(text) {
				if start := bytes.TrimSpace(line); !bytes.HasPrefix(start, []byte("#")) && !bytes.HasPrefix(start, []byte("//")) {
					hash.Write(line)
				}
			}
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// Verify returns an error unless the store has the release's program, and a launcher would run it.
func (p *Process) Verify(r Release) error {
	program, err := p.open(r)
	if err != nil {
		return err
	}
	return program.file.Close()
}

// CopyProgram writes the running program to w. That works even if its file is deleted or replaced.
func (p *Process) CopyProgram(w io.Writer) error {
	f, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, f)
	return err
}

// Check lets a release check this server's configuration and flags. nil means the installed program.
func (p *Process) Check(ctx context.Context, r *Release) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	args := append([]string{"-t"}, os.Args[1:]...)
	cmd := exec.CommandContext(ctx, p.installed, args...)
	cmd.Env = p.environment(os.Environ(), "")
	if r != nil {
		program, err := p.open(*r)
		if err != nil {
			return err
		}
		defer program.file.Close()
		cmd = program.command(ctx, args, os.Environ())
	}
	cmd.WaitDelay = time.Second
	_, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return fmt.Errorf("%s (%w)", strings.TrimSpace(string(exit.Stderr)), err)
	}
	return err
}

// InstalledVersion asks the installed program for its version. A launcher does not pass that on.
func (p *Process) InstalledVersion(ctx context.Context) (version string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.installed, "-v")
	cmd.Env = p.environment(os.Environ(), "")
	cmd.WaitDelay = time.Second
	line, err := cmd.Output()
	if err != nil {
		return "", err
	}
	var name string
	_, err = fmt.Sscanf(string(line), "%s v%s", &name, &version) // as in "edge: v0.8.0 (go1.26 linux/amd64)"
	return version, err
}

// environment returns env with the launcher's variables for a program of that version.
func (p *Process) environment(env []string, version string) []string {
	all := []string{launcherVariable + "=" + p.installed, releaseVariable + "=" + version}
	for _, entry := range env {
		if name, _, _ := strings.Cut(entry, "="); name != launcherVariable && name != releaseVariable && name != trialVariable {
			all = append(all, entry)
		}
	}
	return all
}

// Program is a release's file that is open and verified. It is executed through its descriptor, so
// the file cannot be exchanged meanwhile.
type Program struct {
	launcher *Process
	version  string
	file     *os.File
}

func (g *Program) command(ctx context.Context, args, env []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/fd/3", args...)
	cmd.Args[0] = os.Args[0]
	cmd.ExtraFiles = []*os.File{g.file}
	cmd.Env = g.launcher.environment(env, g.version)
	return cmd
}
