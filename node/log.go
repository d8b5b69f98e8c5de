package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/storage/vfs"
)

// logFile is a log file that rotates itself at a size limit, and can be reopened after an external
// tool has renamed it.
type logFile struct {
	mu    sync.Mutex
	path  string
	f     *os.File
	size  int64
	own   string    // the regular file that path resolves to; empty for devices and pipes, which are not rotated
	seen  time.Time // when the file's existence was last checked
	limit int64     // size in bytes at which the file is rotated; 0: no limit
	keep  int       // number of files to keep, including the current one; 0: all
}

func openLog(c config.Logging) (*logFile, error) {
	l := &logFile{path: c.File, limit: c.SizeLimit, keep: c.MaxFiles}
	return l, l.reopen()
}

// reopen opens the path again. On failure, the old file stays in use.
func (l *logFile) reopen() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openLocked(l.path)
}

func (l *logFile) openLocked(path string) error {
	flag := os.O_CREATE | os.O_APPEND | os.O_WRONLY
	if l.f != nil { // only a start may wait for the reader of a pipe; later, every log line would wait too
		flag |= syscall.O_NONBLOCK
	}
	f, err := os.OpenFile(path, flag|os.O_EXCL, 0o640)
	if err == nil {
		_ = vfs.Inherit(f) // give the file its directory's owner; best effort, as some file systems have no owners
	} else {
		f, err = os.OpenFile(path, flag, 0o640)
	}
	if errors.Is(err, syscall.ENXIO) {
		return fmt.Errorf("open log file: no program reads %s; start the pipe's reader first", path)
	}
	if err != nil {
		return fmt.Errorf("open log file: %w", err)
	}
	size, own := int64(0), ""
	if st, err := f.Stat(); err == nil && st.Mode().IsRegular() {
		size, own = st.Size(), ownFile(path)
	}
	if l.f != nil {
		l.f.Close()
	}
	l.f, l.path, l.size, l.own = f, path, size, own
	return nil
}

// ownFile resolves the symbolic links in path. It returns "" if they lead to a file descriptor that
// another process has opened, as /dev/stdout does. Such a file must not be rotated.
func ownFile(path string) string {
	for range 40 { // the kernel's limit on symbolic links
		var err error
		if path, err = filepath.Abs(path); err != nil || strings.HasPrefix(path, "/proc/") || strings.HasPrefix(path, "/dev/fd/") {
			return ""
		}
		to, err := os.Readlink(path)
		switch {
		case err != nil: // not a symbolic link
			return path
		case filepath.IsAbs(to):
			path = to
		default:
			path = filepath.Join(filepath.Dir(path), to)
		}
	}
	return ""
}

// missing reports whether the file has been removed. It checks at most once a second.
func (l *logFile) missing(now time.Time) bool {
	if now.Sub(l.seen) < time.Second {
		return false
	}
	l.seen = now
	_, err := os.Stat(l.own)
	return errors.Is(err, fs.ErrNotExist)
}

// set changes the path and the limits. On failure, the old file stays in use.
func (l *logFile) set(c config.Logging) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.File != l.path {
		if err := l.openLocked(c.File); err != nil {
			return err
		}
	}
	l.limit, l.keep = c.SizeLimit, c.MaxFiles
	return nil
}

// Write appends a record.
func (l *logFile) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit > 0 && l.own != "" {
		switch now := time.Now(); {
		case l.missing(now):
			_ = l.openLocked(l.path) // on failure, writes go to the removed file until the next attempt
		case l.size > 0 && l.size+int64(len(p)) > l.limit:
			l.rotate(now)
		}
	}
	n, err := l.f.Write(p)
	l.size += int64(n)
	return n, err
}

// rotate renames the log file as nats-server does, and opens a new one. On failure the log
// continues in the current file, and rotation is retried when that file has grown by the size limit
// again.
func (l *logFile) rotate(now time.Time) {
	aside := l.own + now.Format(".2006.01.02.15.04.05.") + fmt.Sprintf("%09d", now.Nanosecond())
	err := os.Rename(l.own, aside)
	if err == nil {
		err = l.openLocked(l.path)
	}
	if err != nil {
		fmt.Fprintf(l.f, "log file not rotated: %v\n", err)
		l.size = 0
		return
	}
	if l.keep <= 0 {
		return
	}
	old, err := rotated(l.own)
	for i := 0; err == nil && i < len(old)-(l.keep-1); i++ {
		err = os.Remove(old[i])
	}
	if err != nil {
		fmt.Fprintf(l.f, "old log file not removed: %v\n", err)
	}
}

// rotated lists the old log files that rotation has made from the file at path, oldest first.
func rotated(path string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		stamp, ok := strings.CutPrefix(e.Name(), filepath.Base(path)+".")
		if ok && len(stamp) == len("2006.01.02.15.04.05.000000000") && strings.Trim(stamp, "0123456789.") == "" {
			names = append(names, filepath.Join(filepath.Dir(path), e.Name()))
		}
	}
	slices.Sort(names)
	return names, nil
}

// logger is the program's log. A reload may change its settings.
type logger struct {
	*slog.Logger
	level  slog.LevelVar
	noTime atomic.Bool
	utc    atomic.Bool // timestamps are UTC instead of local time
	json   atomic.Bool // the format is JSON instead of text
	file   *logFile    // nil: standard error
}

// newLogger builds a logger from the logging configuration.
func newLogger(c config.Logging, stderr io.Writer) (*logger, error) {
	l := new(logger)
	out := stderr
	if c.File != "" {
		f, err := openLog(c)
		if err != nil {
			return nil, fileError("-l", "log_file", c.File, err)
		}
		l.file, out = f, f
	}
	l.level.Set(c.Level())
	l.noTime.Store(!c.Time)
	l.utc.Store(c.UTC)
	opts := &slog.HandlerOptions{Level: &l.level, ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
		if len(groups) > 0 {
			return a
		}
		switch a.Key {
		case slog.TimeKey:
			if l.noTime.Load() {
				return slog.Attr{}
			}
			if l.utc.Load() {
				return slog.Time(slog.TimeKey, a.Value.Time().UTC())
			}
		case slog.LevelKey:
			if level, ok := a.Value.Any().(slog.Level); ok && level <= config.LevelTrace {
				return slog.String(slog.LevelKey, "TRACE")
			}
		}
		return a
	}}
	l.json.Store(c.Format == "json")
	out = AdviceWriter{out}
	l.Logger = slog.New(&switchableHandler{&l.json, slog.NewTextHandler(out, opts), slog.NewJSONHandler(escape.JSON(out), opts)})
	return l, nil
}

// switchableHandler writes each record as text or as JSON, depending on the current setting.
type switchableHandler struct {
	asJSON     *atomic.Bool
	text, json slog.Handler
}

func (f *switchableHandler) now() slog.Handler {
	if f.asJSON.Load() {
		return f.json
	}
	return f.text
}

// Enabled implements [slog.Handler].
func (f *switchableHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return f.now().Enabled(ctx, level)
}

// Handle implements [slog.Handler].
func (f *switchableHandler) Handle(ctx context.Context, r slog.Record) error {
	return f.now().Handle(ctx, r)
}

// WithAttrs implements [slog.Handler].
func (f *switchableHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &switchableHandler{f.asJSON, f.text.WithAttrs(attrs), f.json.WithAttrs(attrs)}
}

// WithGroup implements [slog.Handler].
func (f *switchableHandler) WithGroup(name string) slog.Handler {
	return &switchableHandler{f.asJSON, f.text.WithGroup(name), f.json.WithGroup(name)}
}

// reopen reopens the log file. It does nothing if the log goes to standard error.
func (l *logger) reopen() error {
	if l.file == nil {
		return nil
	}
	return l.file.reopen()
}

// set applies the settings that may change at run time: level, timestamps, format, and the file's
// name and limits. On failure nothing changes.
func (l *logger) set(c config.Logging) error {
	if l.file != nil {
		if err := l.file.set(c); err != nil {
			return err
		}
	}
	l.level.Set(c.Level())
	l.noTime.Store(!c.Time)
	l.utc.Store(c.UTC)
	l.json.Store(c.Format == "json")
	return nil
}
