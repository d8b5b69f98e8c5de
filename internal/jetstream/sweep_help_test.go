package jetstream

import (
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/storage"
	"petiole/storage/wal"
)

func consumerDelete(name string) []byte { return (&command.ConsumerDelete{Name: name}).Append(nil) }

func consumerCreate(t testing.TB, name string, cfg *api.ConsumerConfig) []byte {
	t.Helper()
	b, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return (&command.ConsumerCreate{Name: name, Created: time.Now().UnixNano(), Config: b}).Append(nil)
}

func sweepRecord(n uint64) []byte { return (&command.Sweep{Max: n}).AppendTo(nil) }

func publishRecord(subject string) []byte {
	return (&command.Publish{Time: time.Now().UnixNano(), Subject: subject, Data: []byte{}}).AppendTo(nil)
}

func sweeping(s *Stream) bool {
	s.replica.Lock()
	defer s.replica.Unlock()
	_, ok := s.replica.Consumers.Sweeping()
	return ok
}

// noPieces is a log that refuses Sweep records, which continue a long removal of messages, as if
// the disk were full. It accepts them once its field open is set.
type noPieces struct {
	ordering.Log
	open atomic.Bool
}

func (p *noPieces) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	if command.KindOf(parts[0]) == command.KindSweep && !p.open.Load() {
		return wal.ErrNoSpace
	}
	return p.Log.ProposeUrgent(g, tag, parts...)
}

// sweepLog is a log that notes the Sweep records.
type sweepLog struct {
	ordering.Log
	mu     sync.Mutex
	sweeps []command.Sweep
}

func (l *sweepLog) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	var c command.Sweep
	if command.KindOf(parts[0]) == command.KindSweep && c.Decode(slices.Concat(parts...)) == nil {
		l.mu.Lock()
		l.sweeps = append(l.sweeps, c)
		l.mu.Unlock()
	}
	return l.Log.ProposeUrgent(g, tag, parts...)
}

func (l *sweepLog) first() command.Sweep {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sweeps[0]
}
