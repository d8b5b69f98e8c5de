package config

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// namedPipe returns a pipe that gives text to its first reader. A second one would wait for ever.
func namedPipe(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() { _ = os.WriteFile(path, []byte(text), 0) }() // the reader sees a failure
	return path
}

func TestPipe(t *testing.T) {
	if c, err := Load(namedPipe(t, "port: 4999\n"), Edge); err != nil || c.Port != 4999 {
		t.Errorf("got %+v, %v; want port 4999", c, err)
	}
	for text, want := range map[string]string{
		"":                     "the pipe is empty",
		"nonsense {{":          "pipe:1",
		"max_payload: many\n":  "pipe:1",
		"include other.conf\n": "cannot include files",
	} {
		if _, err := Load(namedPipe(t, text), Edge); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestIncludedPipe(t *testing.T) {
	pipe := namedPipe(t, "port: 4999\n")
	file := pipe + ".conf"
	if err := os.WriteFile(file, []byte("include pipe\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(file, Edge); err == nil || !strings.Contains(err.Error(), "pipe is a pipe") {
		t.Errorf("got %v, want a refusal", err)
	}
	if text, err := os.ReadFile(pipe); len(text) == 0 {
		t.Errorf("the pipe is used up: %v", err)
	}
}

func TestReloadKeepsTheTextOfAPipe(t *testing.T) {
	c, err := Load(namedPipe(t, "port: 4999\n"), Edge)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = c.Reload(Edge); err != nil || c.Port != 4999 || len(c.Warnings) != 1 {
		t.Errorf("got %+v, %v; want port 4999 and a warning", c, err)
	}
}
