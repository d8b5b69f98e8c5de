//go:build linux

package rig

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/samples"
)

// Row is one message to publish.
type Row struct {
	Subject string
	Header  map[string][]string // may be nil
	Data    []byte
}

// Endless is an endless source of messages of 64 to 512 bytes. The seed and a message's number
// determine its contents.
type Endless struct {
	Seed    uint64
	Diluted bool // see Dilute
	mu      sync.Mutex
	n       int
}

// Next returns the next message to publish, and its number.
func (e *Endless) Next() (int, Row, bool) {
	e.mu.Lock()
	e.n++
	n := e.n
	e.mu.Unlock()
	r := rand.New(rand.NewPCG(e.Seed, uint64(n)))
	b := make([]byte, 64+r.IntN(449))
	for i := 0; i+8 <= len(b); i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	if e.Diluted {
		Dilute(b)
	}
	return n, Row{Subject: "n", Data: b}, true
}

// Again does nothing. An unacknowledged message need not be repeated, because the supply is
// endless.
func (e *Endless) Again(int) {}

// Finite is a source of a fixed list of messages. A message that is returned with Again is handed
// out again.
type Finite struct {
	mu    sync.Mutex
	rows  []Row
	next  int
	again []int
}

// NewFinite returns a source of the given messages. It does not copy them.
func NewFinite(rows []Row) *Finite { return &Finite{rows: rows} }

// Next returns a message that was returned with Again, or else the next new one.
func (f *Finite) Next() (int, Row, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.again); n > 0 {
		row := f.again[n-1]
		f.again = f.again[:n-1]
		return row, f.rows[row], true
	}
	if f.next == len(f.rows) {
		return 0, Row{}, false
	}
	f.next++
	return f.next - 1, f.rows[f.next-1], true
}

// Again queues an unacknowledged message to be published again.
func (f *Finite) Again(row int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.again = append(f.again, row)
}

// Left returns how many messages have not been handed out.
func (f *Finite) Left() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.rows) - f.next + len(f.again)
}

// maxRow is the maximum size of a message's data in bytes. Together with the header it must fit
// into the server's payload limit, which is 1 MiB by default.
const maxRow = 1<<20 - 4<<10

// ReadRows returns one message for each non-empty line of the regular files under dir, in file name
// order and without line ends. A message's subject is "rows." plus the file's name, with invalid
// characters replaced.
func ReadRows(dir string) ([]Row, error) {
	var rows []Row
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		subject := "rows." + strings.Map(func(r rune) rune {
			if r <= ' ' || strings.ContainsRune(".*>", r) {
				return '_'
			}
			return r
		}, d.Name())
		s := bufio.NewScanner(f)
		s.Buffer(nil, maxRow)
		for s.Scan() {
			if len(s.Bytes()) > 0 {
				rows = append(rows, Row{Subject: subject, Data: append([]byte(nil), s.Bytes()...)})
			}
		}
		if err := s.Err(); err != nil {
			return fmt.Errorf("read rows of %s (a row may have %d bytes): %w", path, maxRow, err)
		}
		return nil
	})
	if err == nil && len(rows) == 0 {
		err = fmt.Errorf("no rows under %s", dir)
	}
	return rows, err
}

// Samples returns all sample messages.
func Samples() []Row {
	var rows []Row
	for _, r := range append(samples.Readings(), samples.Sales()...) {
		rows = append(rows, Row(r))
	}
	return rows
}

// RowsOrSamples returns the rows under dir, or the samples if dir is empty.
func RowsOrSamples(dir string) ([]Row, error) {
	if dir == "" {
		return Samples(), nil
	}
	return ReadRows(dir)
}

// Repeat repeats the messages in rows until there are n. Each repetition gets new message IDs, so
// that the server does not drop it as a duplicate.
func Repeat(rows []Row, n int) []Row {
	out := rows
	for round := 2; len(out) < n; round++ {
		for _, r := range rows[:min(len(rows), n-len(out))] {
			if id := r.Header[nats.MsgIdHdr]; id != nil {
				r.Header = maps.Clone(r.Header)
				r.Header[nats.MsgIdHdr] = []string{fmt.Sprintf("%s, round %d", id[0], round)}
			}
			out = append(out, r)
		}
	}
	return out
}
