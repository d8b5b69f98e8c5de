package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/nats-io/nats.go"
	"golang.org/x/sys/unix"
)

const (
	// packagesHere passes the location of the packages to the test's second process.
	packagesHere = "PETIOLE_PACKAGES"
	// patience bounds each wait, however busy the machine is.
	patience = 2 * time.Minute
)

// The images' files and commands run on a copy of this machine: an overlay of its files, with separate
// process and network namespaces. The machine must be Debian-based, and the test needs root.
func TestImages(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		enter(t, dir, nil)
		command(t, "sh", "-c", "dpkg --force-unsafe-io -i /packages/*_amd64.deb")
		for _, role := range roles {
			contain(t, role)
		}
		return
	}
	if out, err := isolated(t).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

// isolated returns a command that runs the current test again, in namespaces of its own.
func isolated(t *testing.T) *exec.Cmd {
	t.Helper()
	if _, err := exec.LookPath("dpkg"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs dpkg, and root for a root directory of its own")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=8m")
	cmd.Env = append(os.Environ(), packagesHere+"="+packages(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// enter makes the copy the root directory of this process, with the packages in /packages and
// this directory in /src/packaging. mounts maps further paths of the copy to real files or directories.
func enter(t *testing.T, packages string, mounts map[string]string) {
	t.Helper()
	must := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	must("keep mounts to this process", unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	at := t.TempDir() // the mounts on it end with this process's namespace
	must("mount memory", unix.Mount("none", at, "tmpfs", 0, ""))
	root := filepath.Join(at, "root")
	for _, name := range []string{"root", "changes", "work"} {
		must("make a directory", os.Mkdir(filepath.Join(at, name), 0o755))
	}
	must("mount the overlay", unix.Mount("overlay", root, "overlay", 0, fmt.Sprintf("lowerdir=/,upperdir=%s/changes,workdir=%s/work", at, at)))
	must("copy the packages", os.CopyFS(filepath.Join(root, "packages"), os.DirFS(packages)))
	must("copy what makes them", os.CopyFS(filepath.Join(root, "src", "packaging"), os.DirFS(".")))
	must("mount /dev", unix.Mount("/dev", filepath.Join(root, "dev"), "", unix.MS_BIND|unix.MS_REC, ""))
	must("mount /proc", unix.Mount("proc", filepath.Join(root, "proc"), "proc", 0, ""))
	for _, name := range []string{"run", "tmp"} {
		must("mount /"+name, unix.Mount("none", filepath.Join(root, name), "tmpfs", 0, "mode=1777"))
	}
	for to, from := range mounts {
		command(t, "sh", "-ec", `if [ -d "$0" ]; then mkdir -p "$1"; else touch "$1"; fi; mount --bind "$0" "$1"`, from, filepath.Join(root, to))
	}
	must("change the root", unix.Chroot(root))
	must("enter it", os.Chdir("/"))

	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	must("socket", err)
	defer unix.Close(s)
	lo, err := unix.NewIfreq("lo")
	must("loopback", err)
	lo.SetUint16(unix.IFF_UP)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(s), unix.SIOCSIFFLAGS, uintptr(unsafe.Pointer(lo))); errno != 0 {
		t.Fatalf("bring up loopback: %v", errno)
	}
}

// replaceFile writes a file in place of whatever is at path.
func replaceFile(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	_ = os.Remove(path) // it may be a symbolic link
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), mode), os.Chmod(path, mode)); err != nil {
		t.Fatal(err)
	}
}

// asked is the file that lists the calls of systemctl and modprobe.
const asked = "/run/asked"

// mockSystemd installs a systemctl and a modprobe that only record their calls. It is for use after enter.
// test/machines/systemd tests the units and the packages' scripts under real systemd.
func mockSystemd(t *testing.T) {
	t.Helper()
	replaceFile(t, "/usr/bin/systemctl", "#!/bin/sh\necho \"$*\" >>"+asked+"\ncase \"$*\" in *is-enabled*) echo enabled ;; *is-active*) exit 3 ;; esac\n", 0o755)
	replaceFile(t, "/usr/sbin/modprobe", "#!/bin/sh\necho \"modprobe $*\" >>"+asked+"\nexit 1\n", 0o755) // as with a kernel that lacks the module
	replaceFile(t, "/usr/sbin/policy-rc.d", "#!/bin/sh\nexit 0\n", 0o755)
	if err := os.MkdirAll("/run/systemd/system", 0o755); err != nil {
		t.Fatal(err)
	}
}

// listens checks that a TCP listener is bound to an address that matches addr.
func listens(t *testing.T, addr string) {
	t.Helper()
	if all := command(t, "ss", "-Hltn"); !regexp.MustCompile(` (` + addr + `) `).MatchString(all) {
		t.Errorf("nothing listens on %s:\n%s", addr, all)
	}
}

// contain runs an image of the Containerfile without a container tool. It copies the image's files
// into a directory, which becomes the program's root.
func contain(t *testing.T, role string) {
	t.Helper()
	text, err := os.ReadFile("/src/packaging/Containerfile")
	if err != nil {
		t.Fatal(err)
	}
	_, stage, _ := strings.Cut(string(text), "\nFROM base AS "+role+"\n")
	stage, _, _ = strings.Cut(stage, "\nFROM ")
	words := func(instruction string) (list []string) {
		t.Helper()
		m := regexp.MustCompile(`(?m)^` + instruction + ` (\[.*\])$`).FindStringSubmatch(stage)
		if m == nil {
			t.Fatalf("the image of %s has no %s", role, instruction)
		}
		if err := json.Unmarshal([]byte(m[1]), &list); err != nil {
			t.Fatalf("%s: %v", m[0], err)
		}
		return list
	}
	root := t.TempDir()
	const nobody = 65532
	store := filepath.Join(root, "var", "lib", "petiole")
	if err := errors.Join(os.MkdirAll(store, 0o755), os.Chown(store, nobody, nobody), os.Chmod(root, 0o755), os.Chmod(filepath.Dir(root), 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^COPY (?:--from=build )?(.*) (/.*)$`).FindAllStringSubmatch(stage, -1) {
		for from := range strings.FieldsSeq(m[1]) {
			name := filepath.Base(from)
			at := map[string]string{"petiole-" + role: "/usr/bin/" + name, "petiole-" + role + ".copyright": "/usr/share/doc/petiole-" + role + "/copyright"}[name]
			if at == "" {
				at = "/src/" + from
			}
			command(t, "install", "-D", "-m", "755", at, filepath.Join(root, m[2], name))
		}
	}
	run := func(args []string) *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = "/", []string{"PATH=/"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		return cmd
	}
	s := launch(t, run(append(words("ENTRYPOINT"), words("CMD")...)), root)
	connect(t, 4222)
	listens(t, `127.0.0.1:4222`) // the image has no logins
	listens(t, `127.0.0.1:8222`)
	if out, err := run(words("HEALTHCHECK .*CMD")).CombinedOutput(); err != nil {
		t.Errorf("%s is not healthy: %v\n%s", role, err, out)
	}
	s.stop(t)
}

func command(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// service is a program that the test has started as its systemd unit specifies.
type service struct {
	cmd    *exec.Cmd
	notify *net.UnixConn
	log    *os.File
}

// start does what systemd would, and returns when the program says that it serves.
func start(t *testing.T, role string) *service {
	t.Helper()
	unit, err := os.ReadFile("/usr/lib/systemd/system/petiole-" + role + ".service")
	if err != nil {
		t.Fatal(err)
	}
	setting := func(key string) string {
		t.Helper()
		m := regexp.MustCompile(`(?m)^` + key + `=(.+)$`).FindSubmatch(unit)
		if m == nil {
			t.Fatalf("the unit of %s has no %s", role, key)
		}
		return string(m[1])
	}
	who, err := user.Lookup(setting("User"))
	if err != nil {
		t.Fatal(err)
	}
	uid, err1 := strconv.ParseUint(who.Uid, 10, 32)
	gid, err2 := strconv.ParseUint(who.Gid, 10, 32)
	watchdog, err3 := strconv.Atoi(setting("WatchdogSec"))
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	args := strings.Fields(setting("ExecStart"))
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = []string{"WATCHDOG_USEC=" + strconv.Itoa(watchdog*1e6)}
	if role == "edge" {
		cmd.Env = append(cmd.Env, setting("Environment"))
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	return launch(t, cmd, "/")
}

// launch starts a program whose root directory is root, and returns when it says that it serves.
func launch(t *testing.T, cmd *exec.Cmd, root string) *service {
	t.Helper()
	socket := "/notify-" + filepath.Base(cmd.Path)
	_ = os.Remove(filepath.Join(root, socket)) // left by the previous program
	notify, err1 := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(root, socket), Net: "unixgram"})
	log, err2 := os.CreateTemp("", "log")
	if err := errors.Join(err1, err2, os.Chmod(filepath.Join(root, socket), 0o777)); err != nil {
		t.Fatal(err)
	}
	s := &service{cmd: cmd, notify: notify, log: log}
	cmd.Dir = "/"
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+socket)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.hear(t, "READY=1")
	return s
}

// hear waits until the program notifies its service manager of a state.
func (s *service) hear(t *testing.T, want string) {
	t.Helper()
	b := make([]byte, 200)
	if err := s.notify.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	for {
		n, err := s.notify.Read(b)
		if err != nil {
			text, _ := os.ReadFile(s.log.Name())
			t.Fatalf("%s does not say %s: %v; its log:\n%s", s.cmd.Path, want, err, text)
		}
		if string(b[:n]) == want {
			return
		}
	}
}

// stop ends the program as systemd does.
func (s *service) stop(t *testing.T) {
	t.Helper()
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.hear(t, "STOPPING=1")
	if err := s.cmd.Wait(); err != nil {
		text, _ := os.ReadFile(s.log.Name())
		t.Errorf("%s ends with %v; its log:\n%s", s.cmd.Path, err, text)
	}
}

// connect checks that a server takes clients on the port.
func connect(t *testing.T, port int) {
	t.Helper()
	nc, err := nats.Connect(fmt.Sprintf("nats://127.0.0.1:%d", port), nats.Timeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	nc.Close()
}
