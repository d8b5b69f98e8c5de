package sink

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"petiole/internal/base/escape"
)

// memoInterval is how often a memo is saved if only its counts have changed.
const memoInterval = time.Minute

func readMemo(path string) (m Memo, _ error) {
	content, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(content, &m)
	}
	return m, err
}

func (s *Sink) memoPath() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", s.o.Account, s.o.Stream, s.o.Name))
	return filepath.Join(s.o.StoreDir, fmt.Sprintf("sink-%x.json", sum[:8]))
}

// loadMemo returns the saved memo, or that of a first start.
func (s *Sink) loadMemo() Memo {
	m, err := readMemo(s.memoPath())
	if err == nil {
		return m
	}
	m = Memo{Name: s.o.Name, Account: s.o.Account, Stream: s.o.Stream, Since: s.started}
	if !errors.Is(err, fs.ErrNotExist) {
		s.o.Log.Warn("a sink replaces its unreadable memo, and may report old gaps", "file", s.memoPath(), "error", escape.Line(err.Error()))
		m.Since = time.Unix(0, 0) // no gap is older
	}
	return m
}

func (s *Sink) saveMemo(m *Memo) (ok bool) {
	content, err := json.Marshal(m)
	if err == nil {
		err = s.o.Disk.WriteFile(s.memoPath(), content)
	}
	if err != nil {
		s.o.Log.Warn("a sink cannot save its memo, so a restart may hide a gap; check the store's disk", "error", err)
	}
	return err == nil
}

// keepMemo saves the memo when it changes, until the sink stops.
func (s *Sink) keepMemo() {
	var last Memo
	var tried time.Time
	for saved := false; !s.stopped(); {
		m := s.progress.remembered()
		behind := !saved || m.Last != last.Last || m.Rows != last.Rows
		if m.outdates(&last) || behind && time.Since(tried) >= memoInterval {
			saved = s.saveMemo(&m)
			last, tried = m, time.Now()
		}
		select {
		case <-time.After(pollInterval):
		case <-s.stopping:
		}
	}
}
