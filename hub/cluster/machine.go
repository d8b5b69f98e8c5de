package cluster

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/record"
	"petiole/storage/replication"
)

const stateFile = "state"

// savePace spaces out the saves by the bytes of the state, which has the registry of invited edges.
var savePace = retry.Pace{Least: time.Second, PerItem: time.Second / (512 << 10), Most: 5 * time.Second}

// machine applies the meta group's log to a [meta.Machine], and saves the state in one file.
type machine struct {
	disk     files
	version  int
	onChange func(stateChange)

	core         *meta.Machine // only Apply and Install use this field
	state, saved atomic.Pointer[meta.State]
	savedBytes   atomic.Int64
	term         atomic.Uint64 // the term in which this node leads, or 0
	unsaved      lifecycle.Signal
	writing      chan struct{} // a channel used as a lock, held while the state file is written
}

// proposalResult receives the result of a proposed command, and is passed to the log as the proposal's
// tag. It is closed without a value if the proposal is lost.
type proposalResult chan metaResponse

// stateChange says what a new meta state has changed.
type stateChange struct {
	keys       []accounts.StreamID // the streams
	all        bool                // any stream may be affected
	onlyValues bool                // or nothing, if the commands were refused
}

func newMachine(disk files, version int, onChange func(stateChange)) *machine {
	m := &machine{disk: disk, version: version, onChange: onChange, unsaved: lifecycle.NewSignal(), writing: make(chan struct{}, 1)}
	m.reset(new(meta.State))
	return m
}

func (m *machine) reset(s *meta.State) {
	m.core = meta.NewMachine(s, m.version)
	m.state.Store(s)
	m.saved.Store(s)
}

// load reads the meta state from its file. If no state is saved, the machine starts empty, and is
// rebuilt from the Raft log or from a snapshot.
func (m *machine) load(log *slog.Logger) error {
	b, err := m.disk.read(stateFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, record.ErrDamaged):
		log.Warn("the saved list of nodes and streams is damaged; it is rebuilt from the log or another node", "err", err)
		return nil
	case err != nil:
		return err
	}
	s, err := meta.Decode(b, m.version)
	if err == nil {
		m.reset(s)
	}
	return err
}

func (m *machine) Applied() (uint64, error) { return m.state.Load().Index, nil }
func (m *machine) Saved() uint64            { return m.saved.Load().Index }
func (m *machine) Busy() bool               { return false }
func (m *machine) Lead(term uint64)         { m.term.Store(term) }
func (m *machine) Follow()                  { m.term.Store(0) }

func (m *machine) Lose(tag any, _ replication.Fate) {
	if c, ok := tag.(proposalResult); ok {
		close(c)
	}
}

func (m *machine) Apply(entries []replication.Entry) (err error) {
	for _, e := range entries {
		var results []meta.Result
		if err == nil && len(e.Commands) > 0 {
			results, err = m.apply(e)
		}
		for i, tag := range e.Tags {
			if c, ok := tag.(proposalResult); ok && err == nil {
				c <- metaResponse{Index: e.Index, Result: results[i]}
			} else {
				m.Lose(tag, replication.Unknown)
			}
		}
	}
	return err
}

// apply applies all commands of one log entry, and only then makes the new state visible. So each
// log index corresponds to exactly one state.
func (m *machine) apply(e replication.Entry) (results []meta.Result, _ error) {
	before := m.state.Load()
	var changed []accounts.StreamID
	for _, command := range e.Commands {
		res, keys, err := m.core.Apply(e.Index, command)
		if err != nil {
			m.core = meta.NewMachine(before, m.version)
			return nil, err
		}
		results, changed = append(results, res), append(changed, keys...)
	}
	after := m.core.State()
	m.state.Store(after)
	m.onChange(stateChange{
		keys:       changed,
		all:        !slices.Equal(before.Nodes, after.Nodes),
		onlyValues: len(results) > 0 && len(changed) == 0 && after.DiffersOnlyInValues(before),
	})
	m.unsaved.Wake()
	return results, nil
}

func (m *machine) Save() error {
	m.writing <- struct{}{}
	defer func() { <-m.writing }()
	s := m.state.Load()
	if s == m.saved.Load() {
		return nil
	}
	b, err := s.Encode()
	if err == nil {
		err = m.disk.write(stateFile, b)
	}
	if err == nil {
		m.saved.Store(s)
		m.savedBytes.Store(int64(len(b)))
	}
	return err
}

// autosave saves the meta state soon after each change. The Raft log alone is not enough, because a
// node that restarts without the other nodes cannot tell whether its last entries are committed.
// autosave spends at most 5% of the time saving.
func (m *machine) autosave(ctx context.Context) {
	for delay := savePace.Least; ; {
		select {
		case <-m.unsaved:
		case <-ctx.Done():
		}
		if !retry.Sleep(ctx, delay) {
			return
		}
		start := time.Now()
		_ = m.Save() // the error is ignored: an I/O error stops the node anyway, and on a full disk the Raft log keeps the unsaved entries
		delay = max(savePace.Pause(int(m.savedBytes.Load())), 20*time.Since(start))
	}
}

func (m *machine) Ship(_ context.Context, w io.ReadWriter) (uint64, error) {
	s := m.state.Load()
	b, err := s.Encode()
	if err == nil {
		_, err = w.Write(fileFormat.Encode(b))
	}
	return s.Index, err
}

func (m *machine) Receive(_ context.Context, r io.ReadWriter) (replication.Snapshot, error) {
	b, err := fileFormat.Read(r)
	if err != nil {
		return nil, err
	}
	s, err := meta.Decode(b, m.version)
	if err != nil {
		return nil, err
	}
	return &snapshot{m, s, b}, nil
}

// snapshot is a received meta state. It is small, so it is held in memory until it is installed.
type snapshot struct {
	m       *machine
	state   *meta.State
	encoded []byte
}

func (s *snapshot) Index() uint64  { return s.state.Index }
func (s *snapshot) Discard() error { return nil }

func (s *snapshot) Install() error {
	s.m.writing <- struct{}{}
	defer func() { <-s.m.writing }()
	if err := s.m.disk.write(stateFile, s.encoded); err != nil {
		return err
	}
	s.m.reset(s.state)
	s.m.onChange(stateChange{all: true})
	return nil
}
