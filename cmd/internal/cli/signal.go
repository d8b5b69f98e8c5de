package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode"

	"github.com/spf13/cobra"

	"petiole/node"
	"petiole/node/ops/admin"
)

// sendSignal implements --signal COMMAND and --signal COMMAND=PID. PID may be a pid file. It may
// also end in "*", which selects all processes of the program whose IDs have that prefix. Without
// PID, findProcess chooses the process.
func (f *Flags) sendSignal(cmd *cobra.Command) error {
	name, which, given := strings.Cut(f.Signal, "=")
	sig, ok := signalNumbers[name]
	if !ok {
		return node.Exit(node.ExitUsage, fmt.Errorf("unknown signal %q; accepted: %s, each alone or with =PID, =PIDFILE or =*", name,
			strings.Join(slices.Sorted(maps.Keys(signalNumbers)), ", ")))
	}
	var pids []int
	pid, err := 0, error(nil)
	begins, all := strings.CutSuffix(which, "*")
	switch {
	case given && all:
		pids, err = processesLike(node.CommandName(f.kind()), begins)
	case given:
		if pid, err = readPID(which); err == nil && which != strconv.Itoa(pid) {
			err = f.checkPIDFile(which, pid)
		}
	default:
		pid, err = f.findProcess(cmd)
	}
	if err != nil {
		return err
	}
	if !all {
		pids = []int{pid}
	}
	var errs []error
	for _, pid := range pids {
		err := kill(pid, sig)
		switch {
		case errors.Is(err, syscall.ESRCH):
			errs = append(errs, node.Exit(node.ExitUnavailable, fmt.Errorf("signal %q %d: no such process; is %s running? find it with -c or -sd instead of a number", name, pid, node.CommandName(f.kind()))))
		case err != nil:
			errs = append(errs, node.Exit(node.ExitFailure, fmt.Errorf("signal %q %d: %w", name, pid, err)))
		}
	}
	return errors.Join(errs...)
}

// processesLike returns the running processes that have this name and whose process IDs start with
// the digits in begins.
func processesLike(name, begins string) ([]int, error) {
	if _, err := strconv.ParseUint(begins, 10, 32); begins != "" && err != nil {
		return nil, node.Exit(node.ExitUsage, fmt.Errorf("%s* is not a prefix of process ids; give a process id, a pid file, or * for all", begins))
	}
	pids, err := processes(name)
	if err != nil {
		return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("cannot list the running processes: %w; name one with --signal COMMAND=PID", err))
	}
	pids = slices.DeleteFunc(pids, func(pid int) bool { return !strings.HasPrefix(strconv.Itoa(pid), begins) })
	if len(pids) == 0 {
		return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("no %s processes running whose id begins with %q", name, begins))
	}
	return pids, nil
}

// readPID parses s as a process ID, or reads the ID from the file named s.
func readPID(s string) (int, error) {
	if pid, err := strconv.Atoi(s); err == nil && pid > 0 {
		return pid, nil
	}
	text, err := os.ReadFile(s)
	if err != nil {
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathErr.Err
		}
		return 0, node.Exit(node.ExitUsage, fmt.Errorf("%s is neither a process id nor a pid file that can be read (%w)", cmp.Or(s, `""`), err))
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 0 {
		return 0, node.Exit(node.ExitUsage, fmt.Errorf("%s is not a pid file: it does not hold the number of a process", s))
	}
	return pid, nil
}

// checkPIDFile returns an error if the ID in a pid file now belongs to another program.
func (f *Flags) checkPIDFile(path string, pid int) error {
	name := f.kind().String()
	own, err := processName("self")
	if err != nil {
		return nil // without /proc there is no way to check, so trust the pid file
	}
	if comm, err := processName(strconv.Itoa(pid)); err == nil && comm != own && !isNamed(comm, name) {
		return node.Exit(node.ExitUnavailable, fmt.Errorf("%s is stale: process %d is now %s; is %s running? Name its process with --signal COMMAND=PID", path, pid, comm, name))
	}
	return nil
}

// isNamed reports whether name is one of the words in the process name comm. For example, "edge"
// matches edge-1.2 and petiole-edge.
func isNamed(comm, name string) bool {
	return slices.Contains(strings.FieldsFunc(comm, func(r rune) bool { return !unicode.IsLetter(r) }), name)
}

// processName returns the program name of a process.
func processName(pid string) (string, error) {
	comm, err := os.ReadFile(filepath.Join("/proc", pid, "comm"))
	return strings.TrimSpace(string(comm)), err
}

// findProcess returns the ID of the running program. With -c, -sd or -P it tries the admin socket,
// then the pid file. Otherwise exactly one process must have the program's name.
func (f *Flags) findProcess(cmd *cobra.Command) (int, error) {
	name := node.CommandName(f.kind())
	given := cmd.Flags().Changed
	if given("config") || given("store_dir") || given("pid") {
		cfg, err := f.Locate(cmd)
		if err != nil {
			return 0, err
		}
		// Prefer the socket, whose listener is certainly the running program. A pid file may be
		// left over from a killed process whose ID has been reused.
		if path, err := f.SocketPath(cmd); err == nil {
			pid, err := admin.Process(cmd.Context(), path)
			if err == nil || !errors.Is(err, admin.ErrNotRunning) {
				return pid, node.Exit(node.ExitUnavailable, err)
			}
		}
		if cfg.PIDFile != "" {
			if _, err := os.Stat(cfg.PIDFile); err == nil {
				pid, err := readPID(cfg.PIDFile)
				if err == nil {
					err = f.checkPIDFile(cfg.PIDFile, pid)
				}
				return pid, err
			}
		}
		return 0, node.Exit(node.ExitUnavailable, fmt.Errorf("no running %s is found by its pid file or admin socket; name the process with --signal COMMAND=PID", name))
	}
	pids, err := processes(name)
	switch {
	case err != nil:
		return 0, node.Exit(node.ExitUnavailable, fmt.Errorf("cannot list the running processes: %w; name one with --signal COMMAND=PID, or its configuration with -c", err))
	case len(pids) == 0:
		return 0, node.Exit(node.ExitUnavailable, fmt.Errorf("no %s processes running", name))
	case len(pids) > 1:
		var text strings.Builder
		fmt.Fprintf(&text, "multiple %s processes running:", name)
		for _, pid := range pids {
			text.WriteString("\n" + strconv.Itoa(pid))
		}
		return 0, node.Exit(node.ExitUsage, errors.New(text.String()+"\nname one with --signal COMMAND=PID, or its configuration with -c"))
	}
	return pids[0], nil
}

// processes lists the other processes whose program has that name.
func processes(name string) ([]int, error) {
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil || len(dirs) == 0 {
		return nil, errors.New("there is no /proc")
	}
	var pids []int
	for _, dir := range dirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if err != nil || pid == os.Getpid() {
			continue
		}
		if comm, err := processName(strconv.Itoa(pid)); err == nil && comm == name {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	return pids, nil
}
