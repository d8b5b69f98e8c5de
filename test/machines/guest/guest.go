//go:build linux

// Package guest runs Debian with systemd in QEMU. It emulates the processor, so it needs root but no
// KVM. A guest's only cable leads into the caller's network namespace, which must have no route out.
package guest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

// The two ends of the cable, and the guest's second disk, which is empty at first.
const (
	HostIP    = "10.0.2.2"
	IP        = "10.0.2.15"
	SpareDisk = "/dev/vdb"
)

const (
	tap          = "guest0"
	transferDisk = "/dev/vda" // carries the archives of Put
	// patience bounds a boot or a shutdown, however busy the host is.
	patience = 15 * time.Minute
	// The second line saves the emulator work, and keeps the kernel from taking slowness for a fault.
	kernelArgs = "root=/dev/nvme0n1 rw rootwait console=ttyS0 net.ifnames=0 quiet panic=-1 " +
		"mitigations=off norandmaps no_timer_check nowatchdog tsc=reliable cryptomgr.notests"
)

// Config describes a guest.
type Config struct {
	Image    Image
	Dir      string // for its disks and console.log
	MemoryMB int    // 2048 by default
	// SlowClock makes a busy guest's clock count instructions, so that a slow host causes no timeouts in
	// the guest. The clock falls behind a slow host's, and runs ahead of a fast one's.
	SlowClock bool
	// Paced makes a guest with a SlowClock wait for the host's clock. Otherwise a boot could set its clock back.
	Paced bool
}

// Guest is a virtual machine with one processor. Only Run may be called concurrently.
type Guest struct {
	cfg   Config
	qemu  *rig.Process // of the last boot
	agent *agent
}

// New returns a guest that is off. It keeps the disks of an earlier guest in the same directory.
// A network namespace has room for one guest.
func New(cfg Config) (*Guest, error) {
	g := &Guest{cfg: cfg}
	if err := errors.Join(layCable(), g.makeDisks()); err != nil {
		return nil, fmt.Errorf("make a guest: %w", err)
	}
	return g, nil
}

func layCable() error {
	routes, err := exec.Command("ip", "route", "show", "default").Output()
	if err != nil {
		return err
	}
	if len(routes) > 0 {
		return errors.New("this network namespace has a route out; enter a new one first")
	}
	return rig.IP(nil, "link set lo up", "tuntap add "+tap+" mode tap", "address add "+HostIP+"/24 dev "+tap, "link set "+tap+" up")
}

func (g *Guest) path(name string) string { return filepath.Join(g.cfg.Dir, name) }

func (g *Guest) makeDisks() error {
	if _, err := os.Stat(g.path("root.img")); err == nil {
		return nil
	}
	return errors.Join(
		os.MkdirAll(g.cfg.Dir, 0o755),
		rig.Tool("truncate", "--size=4G", g.path("transfer.img"), g.path("spare.img")),
		rig.Tool("cp", "--sparse=always", g.cfg.Image.disk(), g.path("root.img")))
}

// Boot turns the guest on, and waits until each of its units has started or failed.
func (g *Guest) Boot(ctx context.Context) error {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "agent"), os.NewFile(uintptr(fds[1]), "agent")
	cmd := exec.Command("qemu-system-x86_64", g.flags()...)
	cmd.Dir, cmd.ExtraFiles = g.cfg.Dir, []*os.File{theirs}
	g.qemu, err = rig.StartCmd("qemu", g.path("console.log"), cmd)
	theirs.Close()
	if err != nil {
		ours.Close()
		return err
	}
	g.agent = newAgent(ours)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if _, err := g.Run(ctx, "systemctl is-system-running --wait | grep -E 'running|degraded'"); err != nil {
		g.CutPower()
		return fmt.Errorf("boot: %w\nthe console ends with:\n%s", err, g.qemu.Log(2000))
	}
	return nil
}

// flags returns QEMU's arguments. The host's page cache outlives QEMU, so the disks need no syncs.
func (g *Guest) flags() []string {
	clock, args := "", kernelArgs
	if g.cfg.SlowClock {
		clock = fmt.Sprintf("-icount shift=2,align=%t ", g.cfg.Paced) // 4 ns for each instruction
		args += " highres=off"                                        // fewer timer interrupts
	}
	return append(strings.Fields(clock+`-accel tcg -cpu Westmere -nodefaults -no-reboot -display none -serial stdio -device virtio-rng-pci
		-drive file=root.img,format=raw,cache=unsafe,if=none,id=root -device nvme,drive=root,serial=root
		-drive file=transfer.img,format=raw,readonly=on,if=virtio
		-drive file=spare.img,format=raw,cache=unsafe,if=virtio
		-chardev socket,id=agent,fd=3 -device virtio-serial -device virtserialport,chardev=agent,name=org.qemu.guest_agent.0
		-nic tap,model=virtio-net-pci,script=no,downscript=no,ifname=`+tap),
		"-m", strconv.Itoa(cmp.Or(g.cfg.MemoryMB, 2048)),
		"-kernel", g.cfg.Image.kernel(), "-append", args)
}

// Run runs a script with bash -e as root, and returns all that it prints. An error includes that too.
// A command that stays in the background must redirect its output.
func (g *Guest) Run(ctx context.Context, script string) (string, error) {
	out, err := g.agent.run(ctx, script)
	if err != nil {
		return out, fmt.Errorf("guest# %s: %w\n%s", script, err, out)
	}
	return out, nil
}

// Put copies up to 4 GB of files and directories into the guest's directory dir, and syncs them.
// It follows symbolic links.
func (g *Guest) Put(ctx context.Context, dir string, paths ...string) error {
	disk, err := os.OpenFile(g.path("transfer.img"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer disk.Close()
	tar := exec.CommandContext(ctx, "tar", "--create", "--dereference")
	tar.Stdout, tar.Stderr = disk, os.Stderr
	for _, path := range paths {
		if path, err = filepath.Abs(path); err != nil {
			return err
		}
		tar.Args = append(tar.Args, "-C", filepath.Dir(path), filepath.Base(path))
	}
	if err := tar.Run(); err != nil {
		return fmt.Errorf("pack %v: %w", paths, err)
	}
	_, err = g.Run(ctx, fmt.Sprintf("mkdir -p %[1]q; blockdev --flushbufs %[2]s; tar -b 2048 -xmf %[2]s -C %[1]q; sync -f %[1]q", dir, transferDisk))
	return err
}

// CutPower kills QEMU, if it runs. The guest loses its page cache, which shows a missing sync.
// Its disks tear and reorder no writes.
func (g *Guest) CutPower() {
	if g.qemu != nil {
		g.qemu.Kill()
		g.agent.conn.Close()
	}
}

// Halt shuts the guest down in good order.
func (g *Guest) Halt(ctx context.Context) error {
	defer g.CutPower()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := g.Run(ctx, "systemctl poweroff") // the agent may end before it replies
	select {
	case <-g.qemu.Done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("halt: %w\nthe console ends with:\n%s", errors.Join(ctx.Err(), err), g.qemu.Log(2000))
	}
}
