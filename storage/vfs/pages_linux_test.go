package vfs_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"petiole/storage/vfs"
)

// pageFile names the file that the test's other process writes to.
const pageFile = "PETIOLE_TEST_PAGE_FILE"

// The test kills a process that overwrites one page again and again. The page must then hold
// exactly one of those writes, not parts of two.
func TestWritePageKilled(t *testing.T) {
	if name := os.Getenv(pageFile); name != "" {
		writePages(t, name)
	}
	name := filepath.Join(t.TempDir(), "f")
	f, err := vfs.OS.Open(name, true)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.Preallocate(8192); err != nil {
		t.Fatal(err)
	}
	page := make([]byte, 4096)
	for range 30 {
		cmd := exec.Command(os.Args[0], "-test.run=^TestWritePageKilled$")
		cmd.Env = append(os.Environ(), pageFile+"="+name)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		_, err = out.Read(make([]byte, 1)) // wait until the child process has started writing
		if kerr := cmd.Process.Kill(); err != nil || kerr != nil {
			t.Fatal(err, kerr)
		}
		_ = cmd.Wait() // the error only says that the process was killed
		if _, err := f.ReadAt(page, 4096); err != nil {
			t.Fatal(err)
		}
		if page[0] == 0 || !bytes.Equal(page, bytes.Repeat(page[:1], len(page))) {
			t.Fatal("the page is half written")
		}
	}
}

// writePages writes pages of identical bytes until the process is killed.
func writePages(t *testing.T, name string) {
	f, err := vfs.OS.Open(name, false)
	if err != nil {
		t.Fatal(err)
	}
	for i := 1; ; i = i%255 + 1 {
		if err := f.WritePage(bytes.Repeat([]byte{byte(i)}, 4096), 4096); err != nil {
			t.Fatal(err)
		}
		if i == 200 {
			os.Stdout.Write([]byte{'.'})
		}
	}
}
