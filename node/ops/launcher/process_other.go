//go:build !linux

package launcher

import (
	"context"
	"errors"
	"io"
	"os"
)

// Obstacle says why the edge cannot take upgrades.
func (*Process) Obstacle(string) string { return "only edges on Linux take upgrades" }

// LaunchServer does nothing: only Linux runs releases.
func (*Process) LaunchServer(func(error)) {}

// Confirmed returns nil: only Linux runs releases.
func (*Process) Confirmed() (*Program, error) { return nil, nil }

// RunGuard returns false: only Linux runs releases.
func RunGuard() bool { return false }

// Exec is not supported.
func (*Program) Exec(...string) error { return errors.ErrUnsupported }

// RunAsOwner is not supported.
func (*Program) RunAsOwner(context.Context, []string, []string, io.Reader, io.Writer, io.Writer) (int, error) {
	return 0, errors.ErrUnsupported
}

func (*Process) open(Release) (*Program, error) { return nil, errors.ErrUnsupported }

func inheritedFile(int) *os.File { return nil }

func restoreStderr(int) error { return nil }
