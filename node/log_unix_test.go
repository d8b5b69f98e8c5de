//go:build unix

package node

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petiole/internal/config"
)

// A log that is not a regular file, such as /dev/null or a pipe, is not rotated.
func TestNoRotationOfPipes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	r, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	l, err := openLog(config.Logging{File: path, SizeLimit: 100})
	if err != nil {
		t.Fatal(err)
	}
	defer l.f.Close()
	line := strings.Repeat("x", 59) + "\n"
	for range 5 {
		if _, err := io.WriteString(l, line); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]byte, 5*len(line))
	if _, err := io.ReadFull(r, got); err != nil || string(got) != strings.Repeat(line, 5) {
		t.Errorf("%q, %v", got, err)
	}
	if old, err := rotated(path); err != nil || len(old) > 0 {
		t.Errorf("moved aside: %q, %v", old, err)
	}
}

// A reload must not wait for the reader of a pipe.
func TestPipeWithoutReader(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := openLog(config.Logging{File: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer l.f.Close()
	if err := l.set(config.Logging{File: pipe}); err == nil || !strings.Contains(err.Error(), "no program reads") {
		t.Error(err)
	}
}

// A log file gets the owner of its directory, even if root starts the program. Otherwise the
// service could not open the file at its next start.
func TestLogBelongsToService(t *testing.T) {
	const uid = 4711
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := t.TempDir()
	if err := os.Chown(dir, uid, uid); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "edge.log")
	l, err := openLog(config.Logging{File: path})
	if err != nil {
		t.Fatal(err)
	}
	defer l.f.Close()
	fi, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if st := fi.Sys().(*syscall.Stat_t); st.Uid != uid {
		t.Errorf("it belongs to %d", st.Uid)
	}
}
