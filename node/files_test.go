package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// A process removes the pid file only if it is a regular file with its own ID.
func TestRemovePID(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "pid")
	there := func(path string) bool {
		_, err := os.Lstat(path)
		return err == nil
	}
	(&Node{Log: slog.Default()}).writePID(path)
	if removePID(path); there(path) {
		t.Error("it is still there")
	}
	removePID(path) // removing a missing file does no harm
	if err := os.WriteFile(path, []byte(strconv.Itoa(os.Getpid()+1)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if removePID(path); !there(path) {
		t.Error("another process's is gone")
	}
	// A symbolic link, such as /dev/stdout, is not removed.
	link := filepath.Join(dir, "link")
	if err := os.Symlink(path, link); err != nil {
		t.Skipf("no symbolic links: %v", err)
	}
	(&Node{Log: slog.Default()}).writePID(link)
	if removePID(link); !there(link) {
		t.Error("a symbolic link is gone")
	}
}
