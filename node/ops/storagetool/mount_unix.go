//go:build unix

package storagetool

import (
	"os"
	"path/filepath"
	"syscall"
)

// ownFileSystem reports whether dir is on a different file system than its parent.
func ownFileSystem(dir string) bool {
	a, aerr := os.Stat(dir)
	b, berr := os.Stat(filepath.Dir(dir))
	if aerr != nil || berr != nil {
		return false
	}
	x, xok := a.Sys().(*syscall.Stat_t)
	y, yok := b.Sys().(*syscall.Stat_t)
	return xok && yok && x.Dev != y.Dev
}
