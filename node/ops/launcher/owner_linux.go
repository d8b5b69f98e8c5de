package launcher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// The service can write the programs in its store. So they run only as their owner, and never as root.

// Confirmed returns the release that takes this user's commands, or nil if this program does.
func (p *Process) Confirmed() (*Program, error) {
	if me := os.Geteuid(); p.launched || me != 0 && !ownedBy(p.store.Root, me) {
		return nil, nil
	}
	st, _ := p.store.Load() // the server reports a damaged state
	r := st.Above(p.version)
	if r == nil {
		return nil, nil
	}
	if _, err := p.store.loadStarts(*r, p.Boot()); err != nil {
		return nil, err
	}
	if info, err := os.Stat(p.store.Root); err == nil && os.Geteuid() == 0 {
		owner := credential(status(info))
		for _, path := range append([]string{p.store.Root}, p.config...) {
			if !readable(path, owner) {
				return nil, fmt.Errorf("the release runs only as the store's owner, who may not read %s", path)
			}
		}
	}
	return p.open(*r)
}

// readable reports whether the modes of a file and its directories let a user read it. A missing file
// counts as readable.
func readable(path string, by *syscall.Credential) bool {
	if _, err := os.Stat(path); err != nil {
		return true
	}
	full, _ := filepath.Abs(path) // permits refuses an empty path
	resolved, _ := filepath.EvalSymlinks(full)
	return permits(full, by, unix.R_OK) && permits(resolved, by, unix.R_OK)
}

func permits(path string, by *syscall.Credential, access fs.FileMode) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	switch file := status(info); {
	case file.Uid == by.Uid:
		access <<= 6
	case file.Gid == by.Gid || slices.Contains(by.Groups, file.Gid):
		access <<= 3
	}
	return info.Mode()&access != 0 && (path == "/" || permits(filepath.Dir(path), by, unix.X_OK))
}

// open verifies a release's owner and hash. Root may open the release of another user, for RunAsOwner.
func (p *Process) open(r Release) (*Program, error) {
	f, err := os.OpenFile(p.store.Path(r.Name()), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if err := p.verify(f, r); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", f.Name(), err), f.Close())
	}
	return &Program{launcher: p, version: r.Version, file: f}, nil
}

func (p *Process) verify(f *os.File, r Release) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	me, owner := os.Geteuid(), int(status(info).Uid)
	switch {
	case owner == 0 || !ownedBy(p.store.Root, owner) || !ownedBy(p.store.Path(""), owner):
		return errors.New("it must belong to the owner of the store directory, who must not be root")
	case me != 0 && me != owner:
		return errors.New("it runs only as its owner")
	case info.Mode()&^0o755 != 0:
		return errors.New("it must be a plain file that only its owner may write")
	}
	if err := r.Program.CheckUnpacked(f); err != nil {
		return err
	}
	if me == owner && info.Mode()&0o100 == 0 { // a program becomes executable at its first check
		return errors.Join(f.Chmod(0o700), f.Sync())
	}
	return nil
}

func status(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

func ownedBy(path string, uid int) bool {
	info, err := os.Stat(path)
	return err == nil && int(status(info).Uid) == uid
}

// RunAsOwner runs a command of root's, and returns its exit code. The program gets its owner's user
// and groups, and pipes in place of root's terminal and files. stdin may be nil. When ctx ends, the
// program gets SIGTERM.
func (g *Program) RunAsOwner(ctx context.Context, args, env []string, stdin io.Reader, stdout, stderr io.Writer) (int, error) {
	info, err := g.file.Stat()
	if err != nil {
		return 0, err
	}
	if status(info).Uid == 0 {
		return 0, fmt.Errorf("%s belongs to root", g.file.Name())
	}
	cmd := g.command(ctx, args, env)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: credential(status(info)), Setsid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stdout, cmd.Stderr = struct{ io.Writer }{stdout}, struct{ io.Writer }{stderr} // package exec would pass a file on
	if stdin != nil {
		pipe, err := cmd.StdinPipe() // with cmd.Stdin, Run would wait for the end of the input
		if err != nil {
			return 0, err
		}
		go func() {
			_, _ = io.Copy(pipe, stdin) // the program reports incomplete input
			_ = pipe.Close()
		}()
	}
	runtime.LockOSThread() // Pdeathsig and no_new_privs belong to a thread
	defer runtime.UnlockOSThread()
	if err := errors.Join(hideDescriptors(), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)); err != nil {
		return 0, err
	}
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return exit.ExitCode(), nil
	}
	if err != nil {
		return 0, fmt.Errorf("run %s as its owner: %w", g.file.Name(), err)
	}
	return 0, nil
}

// credential returns a file's owner, with the groups that a service of that user has.
func credential(file *syscall.Stat_t) *syscall.Credential {
	const nogroup = 65534
	c := &syscall.Credential{Uid: file.Uid, Gid: cmp.Or(file.Gid, nogroup)}
	owner, err := user.LookupId(strconv.FormatUint(uint64(file.Uid), 10))
	if err != nil {
		return c
	}
	c.Gid = nogroup
	groups, _ := owner.GroupIds() // fewer groups are safe
	for _, group := range append(groups, owner.Gid) {
		if gid, err := strconv.ParseUint(group, 10, 32); err == nil && gid != 0 {
			c.Gid, c.Groups = uint32(gid), append(c.Groups, uint32(gid))
		}
	}
	return c
}

// hideDescriptors keeps the files that root's shell has left open from children.
func hideDescriptors() error {
	entries, err := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		if fd, _ := strconv.Atoi(e.Name()); fd > 2 {
			syscall.CloseOnExec(fd)
		}
	}
	return err
}
