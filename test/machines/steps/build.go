//go:build linux

package steps

import (
	"context"

	"petiole/internal/fleet/release"
	"petiole/test/faults/rig"
)

// The last release, from which the tests upgrade. [rig.Unpack] gets its source.
const (
	FormerVersion = release.Oldest
	FormerCommit  = rig.PredecessorCommit
)

// Go runs the go command in a directory.
func Go(dir string, args ...string) Action {
	return func(ctx context.Context) error {
		_, err := rig.Output(ctx, "go", append([]string{"-C", dir}, args...)...)
		return err
	}
}

// Pack writes a source's packages for amd64 to the absolute path out, with that source's own packaging.
func Pack(source, version, out string, flags ...string) Action {
	return Go(source+"/packaging", append([]string{"run", ".", "-version", version, "-targets", "linux-amd64", "-out", out}, flags...)...)
}
