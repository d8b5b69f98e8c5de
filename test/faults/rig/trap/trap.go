//go:build linux && (amd64 || arm64)

// Package trap runs a program and intercepts its file-changing system calls. For each call the rig
// decides whether to let it run, fail it with an error, or kill the program.
//
// It uses seccomp's user notification (seccomp_unotify(2)) rather than strace(1). strace counts
// calls per thread, and goroutines move between threads, so its "7th fdatasync" differs from run to
// run. Here one count covers the whole program.
package trap

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// trapped names the system calls that are intercepted, by number.
var trapped = map[int32]string{
	unix.SYS_OPENAT: "openat", unix.SYS_MKDIRAT: "mkdirat", unix.SYS_UNLINKAT: "unlinkat",
	unix.SYS_RENAMEAT: "renameat", unix.SYS_RENAMEAT2: "renameat2", unix.SYS_LINKAT: "linkat",
	unix.SYS_FTRUNCATE: "ftruncate", unix.SYS_FALLOCATE: "fallocate",
	unix.SYS_WRITE: "write", unix.SYS_PWRITE64: "pwrite64", unix.SYS_PWRITEV: "pwritev",
	unix.SYS_FSYNC: "fsync", unix.SYS_FDATASYNC: "fdatasync", unix.SYS_SYNC_FILE_RANGE: "sync_file_range", unix.SYS_MSYNC: "msync",
	unix.SYS_FLOCK: "flock", unix.SYS_FCHMOD: "fchmod", unix.SYS_FCHMODAT: "fchmodat", unix.SYS_MMAP: "mmap",
}

// Names returns the names of the system calls that can be intercepted.
func Names() []string {
	var names []string
	for _, n := range trapped {
		names = append(names, n)
	}
	return names
}

// Call is a system call that a program is about to make.
type Call struct {
	Name string
	// Path is the file that the call would change, given by descriptor or by name. For a rename it
	// is the old name.
	Path string
	Args [6]uint64
}

// Answer is the rig's decision about a call.
type Answer struct {
	// Errno, if not zero, is returned to the program instead of making the call.
	Errno syscall.Errno
	// Kill ends the program with SIGKILL before the call is made.
	Kill bool
	// Torn, together with Kill, writes the first half of a pwrite64 before the kill, to simulate a
	// torn write.
	Torn bool
	// Before, if set, runs before the call continues. The program's other threads keep running
	// meanwhile.
	Before func()
}

// Handler decides what happens to an intercepted system call. It is called for one system call at a
// time, in the order in which they arrive. It sees only calls that would create, change, sync,
// lock, map or remove a file under the directory given to [Command].
type Handler func(Call) Answer

const (
	childEnv = "PETIOLE_RIG_TRAP" // marks the child process that installs the filter and then execs the program
	childFD  = 3                  // the child's end of the socket over which it sends the seccomp listener's descriptor
)

// Child must be the first call of a rig's main. In a process that Command has prepared, it installs
// the seccomp filter and execs the program. In other processes it returns at once.
func Child() {
	if os.Getenv(childEnv) == "" {
		return
	}
	err := become()
	fmt.Fprintln(os.Stderr, "trap:", err)
	os.Exit(125)
}

func become() error {
	runtime.LockOSThread() // the filter applies to this thread only, and exec keeps this thread
	if err := os.Unsetenv(childEnv); err != nil {
		return err
	}
	path, args, env := os.Args[1], os.Args[1:], os.Environ()
	unix.CloseOnExec(childFD)
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	prog := filter()
	fprog := unix.SockFprog{Len: uint16(len(prog)), Filter: &prog[0]}
	// Use WAIT_KILLABLE_RECV. Otherwise the signals that Go's scheduler sends to its own threads
	// would interrupt a system call that waits for the rig's decision, and the call would be
	// repeated.
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, uintptr(unsafe.Pointer(&fprog)))
	if errno != 0 {
		return fmt.Errorf("install the seccomp filter (Linux 5.19 or later): %w", errno)
	}
	if err := unix.Sendmsg(childFD, []byte{0}, unix.UnixRights(int(fd)), nil, 0); err != nil {
		return fmt.Errorf("send the listener: %w", err)
	}
	return fmt.Errorf("run %s: %w", path, syscall.Exec(path, args, env))
}

// filter returns the seccomp BPF program. It makes the kernel notify the rig of the system calls in
// trapped, and lets all others pass. Its input is struct seccomp_data {int nr; u32 arch; u64 ip;
// u64 args[6]}.
func filter() []unix.SockFilter {
	const (
		load  = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		equal = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ret   = unix.BPF_RET | unix.BPF_K
		fdArg = 16 + 8*4 // offset in seccomp_data of the lower half of mmap's file descriptor argument (little endian)
	)
	prog := []unix.SockFilter{
		{Code: load, K: 0},
		// Do not intercept anonymous memory mappings, because the Go runtime makes many.
		{Code: equal, Jf: 4, K: unix.SYS_MMAP},
		{Code: load, K: fdArg},
		{Code: equal, Jf: 1, K: 0xffffffff},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: load, K: 0},
	}
	for nr := range trapped {
		prog = append(prog,
			unix.SockFilter{Code: equal, Jf: 1, K: uint32(nr)},
			unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	return append(prog, unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_ALLOW})
}

// Trap intercepts the system calls of one program, and applies the Handler's decisions to them.
type Trap struct {
	dir     string
	handler Handler
	peer    *os.File // the child process's end of the socket pair
	sock    *os.File
	wg      sync.WaitGroup
	mu      sync.Mutex
	err     error
}

// Command prepares a process that will run the program at path with args. h decides about the
// program's system calls on files under dir. Call [Trap.Serve] after starting the returned command.
func Command(dir string, h Handler, path string, args ...string) (*exec.Cmd, *Trap, error) {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("trap: %w", err)
	}
	t := &Trap{dir: dir, handler: h, sock: os.NewFile(uintptr(pair[0]), "trap"), peer: os.NewFile(uintptr(pair[1]), "trap child")}
	cmd := exec.Command("/proc/self/exe", append([]string{path}, args...)...)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	cmd.ExtraFiles = []*os.File{t.peer}
	return cmd, t, nil
}

// Serve handles the program's intercepted system calls in the background, until the program has
// ended.
func (t *Trap) Serve() error {
	t.peer.Close()
	defer t.sock.Close()
	oob := make([]byte, unix.CmsgSpace(4))
	var n int
	var err error
	for {
		_, n, _, _, err = unix.Recvmsg(int(t.sock.Fd()), make([]byte, 1), oob, unix.MSG_CMSG_CLOEXEC)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("trap: receive the listener: %w", err)
	}
	msgs, err := unix.ParseSocketControlMessage(oob[:n])
	if err != nil || len(msgs) != 1 {
		return fmt.Errorf("trap: the program did not start under the filter; its log says why (%w)", err)
	}
	fds, err := unix.ParseUnixRights(&msgs[0])
	if err != nil || len(fds) != 1 {
		return fmt.Errorf("trap: no listener: %w", err)
	}
	t.wg.Go(func() {
		if err := t.listen(fds[0]); err != nil {
			t.mu.Lock()
			t.err = err
			t.mu.Unlock()
		}
	})
	return nil
}

// Wait returns once the program has ended and all its intercepted system calls have been handled.
// It returns any error that occurred in handling them.
func (t *Trap) Wait() error {
	t.wg.Wait()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// From seccomp.h: struct seccomp_notif and struct seccomp_notif_resp.
type notification struct {
	id    uint64
	pid   uint32 // the ID of the calling thread, not of its process
	flags uint32
	nr    int32
	arch  uint32
	ip    uint64
	args  [6]uint64
}

type response struct {
	id    uint64
	val   int64
	err   int32
	flags uint32
}

func ioctl(fd int, req uint, arg unsafe.Pointer) syscall.Errno {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), uintptr(req), uintptr(arg))
	return errno
}

func (t *Trap) listen(fd int) error {
	var answers sync.WaitGroup
	defer unix.Close(fd)
	defer answers.Wait()
	for {
		// Poll first, because a blocking receive would not return when the program has ended.
		p := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(p, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("trap: poll: %w", err)
		}
		if p[0].Revents&unix.POLLIN == 0 {
			if p[0].Revents&unix.POLLHUP != 0 {
				return nil
			}
			continue
		}
		var n notification
		switch errno := ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)); errno {
		case 0:
		case unix.EINTR, unix.ENOENT: // the program that made the system call was killed meanwhile
			continue
		default:
			return fmt.Errorf("trap: receive: %w", errno)
		}
		a := t.decide(&n)
		if a.Before == nil {
			if err := t.answer(fd, &n, a); err != nil {
				return err
			}
			continue
		}
		answers.Go(func() {
			a.Before()
			if err := t.answer(fd, &n, a); err != nil {
				t.mu.Lock()
				t.err = err
				t.mu.Unlock()
			}
		})
	}
}

func (t *Trap) answer(fd int, n *notification, a Answer) error {
	if a.Kill {
		if a.Torn {
			if err := half(n); err != nil {
				return err
			}
		}
		// n.pid is a thread's ID, but kill(2) signals that thread's whole process. The intercepted
		// system call is then never executed.
		if err := unix.Kill(int(n.pid), unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("trap: kill: %w", err)
		}
		return nil
	}
	r := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	if a.Errno != 0 {
		r = response{id: n.id, err: -int32(a.Errno)}
	}
	if errno := ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)); errno != 0 && errno != unix.ENOENT {
		return fmt.Errorf("trap: answer: %w", errno)
	}
	return nil
}

// half performs the first half of an intercepted pwrite64 on the program's behalf, which simulates
// a torn write.
func half(n *notification) error {
	if n.nr != unix.SYS_PWRITE64 {
		return fmt.Errorf("trap: %s cannot be torn", trapped[n.nr])
	}
	buf := make([]byte, n.args[2]/2)
	if len(buf) == 0 {
		return nil
	}
	local := []unix.Iovec{{Base: &buf[0]}}
	local[0].SetLen(len(buf))
	got, err := unix.ProcessVMReadv(int(n.pid), local, []unix.RemoteIovec{{Base: uintptr(n.args[1]), Len: len(buf)}}, 0)
	if err != nil {
		return fmt.Errorf("trap: read what is to be written: %w", err)
	}
	f, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/%d", n.pid, int32(n.args[0])), os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("trap: tear a write: %w", err)
	}
	_, err = f.WriteAt(buf[:got], int64(n.args[3]))
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("trap: tear a write: %w", err)
	}
	return nil
}

// decide calls the handler if the call concerns the watched directory.
func (t *Trap) decide(n *notification) Answer {
	c := Call{Name: trapped[n.nr], Args: n.args}
	pid := int(n.pid)
	switch n.nr {
	case unix.SYS_OPENAT:
		if n.args[2]&(unix.O_CREAT|unix.O_TRUNC) == 0 {
			return Answer{}
		}
		c.Path = named(pid, n.args[0], n.args[1])
	case unix.SYS_MKDIRAT, unix.SYS_UNLINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_LINKAT, unix.SYS_FCHMODAT:
		c.Path = named(pid, n.args[0], n.args[1])
	case unix.SYS_MMAP:
		c.Path = opened(pid, n.args[4])
	case unix.SYS_MSYNC:
		c.Path = t.dir // report the watched directory, because finding the exact file of an msync would need a lookup by memory address
	default:
		c.Path = opened(pid, n.args[0])
	}
	if c.Path != t.dir && !strings.HasPrefix(c.Path, t.dir+"/") {
		return Answer{}
	}
	return t.handler(c)
}

// opened returns the path of a file descriptor.
func opened(pid int, fd uint64) string {
	path, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/fd/" + strconv.Itoa(int(int32(fd))))
	if err != nil {
		return ""
	}
	return path
}

// named resolves a directory descriptor and a name in the program's memory to a path.
func named(pid int, dirfd, ptr uint64) string {
	buf := make([]byte, unix.PathMax)
	// A read of the program's memory must not cross into an unmapped page. So read the name up to
	// the end of its first page, and then read the rest.
	var name string
	for got := 0; got < len(buf); {
		want := min(len(buf)-got, 4096-int((ptr+uint64(got))%4096))
		remote := []unix.RemoteIovec{{Base: uintptr(ptr) + uintptr(got), Len: want}}
		local := []unix.Iovec{{Base: &buf[got]}}
		local[0].SetLen(want)
		n, err := unix.ProcessVMReadv(pid, local, remote, 0)
		if err != nil || n <= 0 {
			return ""
		}
		if i := strings.IndexByte(string(buf[:got+n]), 0); i >= 0 {
			name = string(buf[:i])
			break
		}
		got += n
	}
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	base := opened(pid, dirfd)
	if int32(dirfd) == unix.AT_FDCWD {
		base, _ = os.Readlink("/proc/" + strconv.Itoa(pid) + "/cwd")
	}
	return filepath.Join(base, name)
}
