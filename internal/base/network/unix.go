package network

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"
)

// Errors of [Network.ListenUnix].
var (
	ErrTaken    = errors.New("another program listens on it")
	ErrNoSocket = errors.New("another file has that name")
)

func (system) ListenUnix(path string) (_ net.Listener, err error) {
	name, dir, err := shortName(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			dir.Close()
		}
	}()
	if err := removeLeftover(path, name); err != nil {
		return nil, err
	}
	ln, err := net.Listen("unix", name)
	if err != nil {
		return nil, err
	}
	// The shortened name may no longer resolve at the end, so Close removes the file by its full path.
	ln.(*net.UnixListener).SetUnlinkOnClose(false)
	l := &unixListener{Listener: ln, path: path, dir: dir}
	if err = os.Chmod(path, 0o600); err == nil || runtime.GOOS == "windows" {
		l.socket, err = os.Lstat(path)
	}
	if err != nil {
		ln.Close()
		return nil, err
	}
	return l, nil
}

type unixListener struct {
	net.Listener
	path   string
	socket fs.FileInfo // identifies the file that this listener created
	dir    io.Closer   // see shortName
}

func (l *unixListener) Close() error {
	err := l.Listener.Close()
	l.dir.Close()
	// A cleanup job may have removed this socket, and another process may have created its own there.
	if now, gone := os.Lstat(l.path); gone == nil && os.SameFile(now, l.socket) {
		err = errors.Join(err, os.Remove(l.path))
	}
	return err
}

// removeLeftover removes the socket at path if no process listens on it. name is the shortened form
// of path that shortName returns.
func removeLeftover(path, name string) error {
	fi, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// Windows reports its sockets as irregular files.
	if fi.Mode()&(fs.ModeSocket|fs.ModeIrregular) == 0 {
		return ErrNoSocket
	}
	if c, err := net.DialTimeout("unix", name, time.Second); err == nil {
		c.Close()
		return ErrTaken
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (system) DialUnix(ctx context.Context, path string) (net.Conn, error) {
	name, dir, err := shortName(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return new(net.Dialer).DialContext(ctx, "unix", name)
}

// maxSocketName is the longest path that fits into a socket address on every system.
const maxSocketName = 100

// shortName returns a name for the socket at path that fits into a socket address. The name is
// valid until the returned Closer is closed.
func shortName(path string) (string, io.Closer, error) {
	if len(path) <= maxSocketName || runtime.GOOS != "linux" {
		return path, io.NopCloser(nil), nil
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return "", nil, err
	}
	return filepath.Join("/proc/self/fd", strconv.Itoa(int(dir.Fd())), filepath.Base(path)), dir, nil
}
