//go:build linux

package rig

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
)

// Resolve returns a commit's full hash. It fetches the history that a shallow clone lacks.
func Resolve(ctx context.Context, commit string) (string, error) {
	if _, err := git(ctx, "cat-file", "-e", commit+"^{commit}"); err != nil {
		if _, err := git(ctx, "fetch", "--quiet", "--unshallow"); err != nil {
			return "", fmt.Errorf("the history of this clone has no commit %s: %w", commit, err)
		}
	}
	hash, err := git(ctx, "rev-parse", "--verify", commit+"^{commit}")
	return string(bytes.TrimSpace(hash)), err
}

// Unpack writes the source of a commit to dir.
func Unpack(ctx context.Context, commit, dir string) error {
	commit, err := Resolve(ctx, commit)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	source, err := git(ctx, "archive", "--format=tar", commit)
	if err != nil {
		return err
	}
	tar := exec.CommandContext(ctx, "tar", "-x", "-C", dir)
	tar.Stdin = bytes.NewReader(source)
	if out, err := tar.CombinedOutput(); err != nil {
		return fmt.Errorf("unpack the source of %s: %w\n%s", commit, err, out)
	}
	return nil
}

// git runs a command in this repository, and returns its output.
func git(ctx context.Context, args ...string) ([]byte, error) {
	root, err := ModuleRoot()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "git", append([]string{"-C", root}, args...)...)
	var text bytes.Buffer
	cmd.Stderr = &text
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("git %s: %w\n%s", args[0], err, text.String())
	}
	return out, err
}
