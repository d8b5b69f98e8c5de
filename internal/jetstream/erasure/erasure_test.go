package erasure

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

// fakeLog is a log with ten records in each segment. The file of a trimmed segment keeps its old
// contents and waits to be reused. The log reuses such files while it is busy.
type fakeLog struct {
	first, newest storage.LSN
	spare         storage.LSN // the last LSN whose data is still in a file that waits to be reused; 0 if all such files are overwritten
	busy          bool
	reused        storage.LSN // the last old LSN whose data is still in the current segment's reused file, beyond the new records
}

func (l *fakeLog) Oldest() storage.LSN { return l.first }
func (l *fakeLog) Newest() storage.LSN { return l.newest }
func (l *fakeLog) Commit() error       { return nil }
func (l *fakeLog) Holds(upTo storage.LSN) bool {
	return l.first <= upTo || l.spare != 0 || l.reused != 0
}

func (l *fakeLog) Seal(upTo storage.LSN) error {
	if l.newest <= upTo || l.reused != 0 {
		l.newest, l.reused = l.newest+10, 0
		if l.busy {
			l.reused = 1
		}
	}
	return nil
}

func (l *fakeLog) ClearSpares(pace func(int) error) error {
	l.spare = 0
	return pace(1)
}

// fake is a stream without a file.
type fake struct {
	holds  storage.LSN
	pinned int32 // if 1, the stream still needs its log records after a checkpoint; accessed atomically
	list   List
}

func (*fake) String() string                        { return "S" }
func (*fake) File() *filestore.Store                { return nil }
func (s *fake) Holds() storage.LSN                  { return s.holds }
func (s *fake) ToErase() ([]uint64, storage.LSN)    { return s.list.InFile(), 1 }
func (s *fake) Erased(n int)                        { s.list.Erased(n) }
func (s *fake) Logged(upTo storage.LSN) (_, _ bool) { return s.list.Logged(upTo), s.list.Len() > 0 }

func newEraser(l *fakeLog, s *fake, log *slog.Logger) *Eraser {
	return New(Options{
		After:   After,
		Streams: func(yield func(Stream) bool) { yield(s) },
		Applied: func() storage.LSN { return 15 },
		Log:     l,
		Trim: func() error {
			if l.first = l.newest; s.holds != 0 {
				l.first = min(l.first, s.holds)
			}
			return nil
		},
		Checkpoint: func(Stream) error {
			if atomic.LoadInt32(&s.pinned) == 0 {
				s.holds = 0
			}
			return nil
		},
		SaveList: func() error { return nil },
		Logger:   log,
	})
}

func TestEraseLog(t *testing.T) {
	for name, test := range map[string]struct {
		log    fakeLog
		stream fake
		want   error
	}{
		"nothing there":                              {fakeLog{first: 21, newest: 21}, fake{}, nil},
		"in the segment in use":                      {fakeLog{first: 11, newest: 11}, fake{}, nil},
		"in a spare file":                            {fakeLog{first: 21, newest: 21, spare: 5}, fake{}, nil},
		"a stream needs it until it is checkpointed": {fakeLog{first: 1, newest: 11}, fake{holds: 3}, nil},
		"a stream needs it":                          {fakeLog{first: 1, newest: 11}, fake{holds: 3, pinned: 1}, errHeld},
		"the log goes on in its files":               {fakeLog{first: 1, newest: 11, busy: true}, fake{}, errReused},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEraser(&test.log, &test.stream, slog.New(slog.DiscardHandler))
			err := e.EraseLog(t.Context(), 15)
			if !errors.Is(err, test.want) || err == nil && test.log.Holds(15) {
				t.Errorf("%v, want %v; %+v", err, test.want, test.log)
			}
		})
	}
}

// While a stream needs the log's old records, the erasure is retried, but does not start a new log
// segment each time, and logs only one warning. Once the records are free, the message is erased
// and leaves the list.
func TestTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := &fakeLog{first: 1, newest: 11}, &fake{holds: 3, pinned: 1}
		s.list.Add(7, 12)
		s.list.Erased(1)
		var told bytes.Buffer
		e := newEraser(l, s, slog.New(slog.NewTextHandler(&told, nil)))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- e.Run(ctx) }()
		e.Wake()
		time.Sleep(5 * retryFactor * After)
		synctest.Wait()
		if got := strings.Count(told.String(), "\n"); got != 1 || l.newest != 21 || s.list.Len() != 1 {
			t.Errorf("told %d times, segment %d, %d on the list", got, l.newest, s.list.Len())
		}
		atomic.StoreInt32(&s.pinned, 0)
		time.Sleep(retryFactor * After)
		synctest.Wait()
		if s.list.Len() != 0 || l.Holds(15) {
			t.Errorf("%d on the list, log %+v", s.list.Len(), l)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
