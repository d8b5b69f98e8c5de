//go:build linux

package guest

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"petiole/test/faults/rig"
)

const (
	suite        = "bookworm"
	basePackages = "systemd-sysv udev dbus kmod qemu-guest-agent iproute2 procps e2fsprogs passwd ca-certificates tzdata"
	rootSize     = "8G"
)

//go:embed image.sh
var imageScript string

// Recipe says what an image has beyond a minimal Debian with systemd.
type Recipe struct {
	Packages []string
	Setup    string // a script for sh, which runs in a chroot of the image
}

// Image is a kernel and a root disk. Each guest gets a copy of the disk.
type Image struct{ dir string }

func (i Image) kernel() string { return filepath.Join(i.dir, "vmlinuz") }
func (i Image) disk() string   { return filepath.Join(i.dir, "root.img") }

// BuildImage returns a recipe's image from the user's cache directory. It builds a missing one, which
// needs root and Debian's mirror. So call it before entering a network namespace.
func BuildImage(ctx context.Context, r Recipe) (Image, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return Image{}, err
	}
	key := sha256.Sum256(fmt.Appendln(nil, suite, basePackages, rootSize, IP, imageScript, r))
	image := Image{filepath.Join(cache, "petiole", "machines", fmt.Sprintf("%x", key[:8]))}
	if _, err := os.Stat(image.disk()); err == nil {
		return image, nil
	}
	fmt.Println("building a guest's image in", image.dir)
	draft := Image{fmt.Sprint(image.dir, ".", os.Getpid())}
	defer os.RemoveAll(draft.dir)
	if err := draft.build(ctx, r); err != nil {
		return Image{}, fmt.Errorf("build a guest's image: %w", err)
	}
	return image, os.Rename(draft.dir, image.dir)
}

func (i Image) build(ctx context.Context, r Recipe) error {
	root := filepath.Join(i.dir, "root")
	if err := os.MkdirAll(root, 0o755); err != nil {
		return err
	}
	defer os.RemoveAll(root)
	cmd := exec.CommandContext(ctx, "mmdebstrap", "--variant=apt", "--dpkgopt=force-unsafe-io",
		"--include="+basePackages+" "+strings.Join(r.Packages, " "), `--customize-hook=eval "$SCRIPT"`, suite, root)
	cmd.Dir = i.dir
	cmd.Env = append(os.Environ(), "SCRIPT="+imageScript, "SETUP="+r.Setup, "GUEST_IP="+IP)
	// Its mounts and its children end with it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Cloneflags: syscall.CLONE_NEWPID}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("mmdebstrap: %w\n%s", err, out)
	}
	return rig.Tool("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-d", root, i.disk(), rootSize)
}
