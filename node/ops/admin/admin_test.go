package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"petiole/sync/link"
	"petiole/sync/transfer"
)

func TestAsk(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("d", 60), strings.Repeat("e", 60))
	if err := os.MkdirAll(long, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, dir := range map[string]string{"short path": t.TempDir(), "path longer than a socket address": long} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(dir, SocketName)
			if _, err := (Socket{Path: path}).Ask(t.Context()); !errors.Is(err, ErrNotRunning) {
				t.Fatalf("nothing listens, got %v", err)
			}
			// Serve replaces a socket that a killed process left behind.
			leaveSocket(t, path)
			want := Status{
				Program: "edge", PID: 7, Ready: time.Millisecond,
				JetStream: &JetStream{StoreDir: dir, Streams: []Stream{{Name: "S", Msgs: 3, First: 1, Last: 3}}},
				Hub:       &link.EdgeStatus{Connected: true, Exports: []transfer.ExportStatus{{Stream: "S", To: "T", LagMsgs: 2}}},
			}
			s, err := Socket{Path: path}.Serve(func() (Status, error) { return want, nil }, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			got, err := Socket{Path: path}.Ask(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if got.PID != want.PID || !reflect.DeepEqual(got.JetStream.Streams[0], want.JetStream.Streams[0]) || !reflect.DeepEqual(got.Hub.Exports, want.Hub.Exports) {
				t.Errorf("got %+v, want %+v", got, want)
			}
			if fi, err := os.Stat(path); err != nil || fi.Mode().Perm() != 0o600 {
				t.Errorf("socket is open to others: %v, %v", fi, err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(path); err == nil {
				t.Error("socket is still there after Close")
			}
			if _, err := (Socket{Path: path}).Ask(t.Context()); !errors.Is(err, ErrNotRunning) {
				t.Errorf("closed, got %v", err)
			}
		})
	}
}

// leaveSocket creates a socket file without a listener.
func leaveSocket(t *testing.T, path string) {
	name := filepath.Join(t.TempDir(), "s") // path may be too long for a socket address
	ln, err := net.Listen("unix", name)
	if err != nil {
		t.Fatal(err)
	}
	ln.(*net.UnixListener).SetUnlinkOnClose(false)
	if err := errors.Join(ln.Close(), os.Rename(name, path)); err != nil {
		t.Fatal(err)
	}
}

// Serve does not replace a file or a live socket at its path.
func TestServeReplacesNothingElse(t *testing.T) {
	dir := t.TempDir()
	serve := func(path string) (*Server, error) {
		return Socket{Path: path}.Serve(func() (Status, error) { return Status{PID: 1}, nil }, slog.New(slog.DiscardHandler))
	}
	notes := filepath.Join(dir, "notes")
	if err := os.WriteFile(notes, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := serve(notes); err == nil || !strings.Contains(err.Error(), "another file has that name") {
		t.Errorf("in place of a file: %v", err)
	}
	if text, err := os.ReadFile(notes); string(text) != "mine" {
		t.Errorf("the file: %q, %v", text, err)
	}
	path := filepath.Join(dir, "socket")
	s, err := serve(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := serve(path); err == nil || !strings.Contains(err.Error(), "another program listens") {
		t.Errorf("in place of another's: %v", err)
	}
	if st, err := (Socket{Path: path}).Ask(t.Context()); err != nil || st.PID != 1 {
		t.Errorf("the first one: %+v, %v", st, err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// A program that is starting or stopping responds with an error that says so. Also, Close does not
// remove a socket that another process has created at the same path.
func TestBusyAndReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "socket")
	s, err := Socket{Path: path}.Serve(func() (Status, error) { return Status{}, errors.New("edge has been starting for 7s") }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (Socket{Path: path}).Ask(t.Context()); !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), "starting for 7s") {
		t.Error(err)
	}
	if pid, err := Process(t.Context(), path); err != nil || runtime.GOOS == "linux" && pid != os.Getpid() {
		t.Errorf("process %d, %v", pid, err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	leaveSocket(t, path)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("another's socket is gone: %v", err)
	}
}

func TestCommand(t *testing.T) {
	path := filepath.Join(t.TempDir(), SocketName)
	s, err := Socket{Path: path}.Serve(func() (Status, error) { return Status{}, nil }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var got string
	if err := (Socket{Path: path}).Do(t.Context(), "echo", "hi", &got); !errors.Is(err, ErrBusy) {
		t.Errorf("before there are commands: %v", err)
	}
	s.Handle(func(_ context.Context, name string, request []byte) (any, error) {
		switch name {
		case "echo":
			return string(request), nil
		case "busy":
			return nil, fmt.Errorf("%w: it starts", ErrBusy)
		}
		return nil, &CommandError{Text: "no " + name, Exit: 64}
	})
	if err := (Socket{Path: path}).Do(t.Context(), "echo", "hi", &got); err != nil || got != `"hi"` {
		t.Errorf("%q, %v", got, err)
	}
	if err := (Socket{Path: path}).Do(t.Context(), "busy", nil, &got); !errors.Is(err, ErrBusy) {
		t.Error(err)
	}
	var refused *CommandError
	if err := (Socket{Path: path}).Do(t.Context(), "other", nil, &got); !errors.As(err, &refused) || *refused != (CommandError{"no other", 64}) {
		t.Error(err)
	}
	if err := (Socket{Path: path + "2"}).Do(t.Context(), "echo", nil, &got); !errors.Is(err, ErrNotRunning) {
		t.Error(err)
	}
}
