package storetest

import (
	"flag"
	"os"
	"testing"

	"petiole/storage/vfs"
)

// RunInMemory runs a package's tests with their temporary directories in memory, where syncs cost
// nothing and never stall. It keeps the usual directory if TMPDIR is set or memory is short.
func RunInMemory(m *testing.M) int {
	const shm, need = "/dev/shm", 2 << 30
	if free, err := vfs.OS.Free(shm); err != nil || free < need || os.Getenv("TMPDIR") != "" || benchmarking() {
		return m.Run()
	}
	dir, err := os.MkdirTemp(shm, "petiole-test-")
	if err != nil {
		return m.Run()
	}
	defer func() { _ = os.RemoveAll(dir) }()
	_ = os.Setenv("TMPDIR", dir) // on failure the tests use the disk
	return m.Run()
}

// benchmarking reports whether benchmarks will run. They must use the real disk, because they
// measure it.
func benchmarking() bool {
	flag.Parse()
	return flag.Lookup("test.bench").Value.String() != ""
}
