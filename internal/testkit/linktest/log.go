package linktest

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
)

// Log collects log lines of level info and above.
type Log struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

// Logger returns a logger that writes to l.
func (l *Log) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// All returns all lines.
func (l *Log) All() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// Count returns the number of lines that contain part.
func (l *Log) Count(part string) int {
	n := 0
	for line := range strings.Lines(l.All()) {
		if strings.Contains(line, part) {
			n++
		}
	}
	return n
}
