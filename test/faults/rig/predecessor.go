//go:build linux

package rig

import (
	"context"
	"os"
	"path/filepath"
)

// PredecessorCommit is the release that this checkout must work beside.
const PredecessorCommit = "9c605758"

// BuildPredecessor builds that release's edge or hub in dir, and returns its path.
func BuildPredecessor(ctx context.Context, dir, program string) (string, error) {
	source, path := filepath.Join(dir, "old-source"), filepath.Join(dir, "old-"+program)
	if _, err := os.Stat(source); err != nil {
		if err := Unpack(ctx, PredecessorCommit, source); err != nil {
			return "", err
		}
	}
	return path, Build(ctx, source, "./cmd/"+program, path)
}
