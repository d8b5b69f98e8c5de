package repair

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/spill"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// engine is a fake engine whose rebuilds have scripted results.
type engine struct {
	r        *Repairs
	rebuilds []error // the results of successive calls of Rebuild; once the list is used up, they succeed
	salvages []error
	salvaged int
	told     []*api.StreamDamagedAdvisory
	failure  error
	log      []wal.Record
}

func (e *engine) StillOffline(d *Stream) bool { return e.r.Of(d.Group()) == d }

func (e *engine) Announce(_ accounts.StreamID, adv *api.StreamDamagedAdvisory) {
	e.told = append(e.told, adv)
}

func next(list *[]error) error {
	if len(*list) == 0 {
		return nil
	}
	err := (*list)[0]
	*list = (*list)[1:]
	return err
}

func (e *engine) Rebuild(d *Stream) error {
	err := next(&e.rebuilds)
	if err == nil {
		e.r.Remove(d)
		e.r.Report(d.ID(), d.Cause, d.Since, d.Reports)
	}
	return err
}

func (e *engine) Oldest() storage.LSN              { return 1 }
func (e *engine) Written() storage.LSN             { return 100 }
func (e *engine) Hold(fn func(oldest storage.LSN)) { fn(1) }

func (e *engine) Scan(_ storage.GroupID, from, upTo storage.LSN, lost func(*wal.Lost), fn func(*wal.Record) error, _ func(*wal.SegmentSummary)) error {
	for i := range e.log {
		r := &e.log[i]
		if r.LSN < from || r.LSN > upTo {
			continue
		}
		if r.Data == nil {
			lost(&wal.Lost{First: r.LSN, Last: r.LSN})
		} else if err := fn(r); err != nil {
			return err
		}
	}
	return nil
}

func newTestEngine(t *testing.T) *engine {
	e := &engine{}
	dir := layout.Dir{FS: vfs.OS, Root: t.TempDir()}
	log := slog.New(slog.DiscardHandler)
	nothing := func() {}
	e.r = New(Options{
		Dir: dir, Log: log, Streams: e, Records: e, Long: 1 << 30, Ending: t.Context(),
		Space: space.New(space.Options{
			FS: vfs.OS, Dir: dir.Root, Log: log, WakeHousekeeper: nothing, Retry: nothing, Stored: func() bool { return false },
			Closing: func() bool { return false }, Fail: func(error) {},
		}),
		Salvage: func(string) (msgstore.RepairReport, error) {
			e.salvaged++
			return msgstore.RepairReport{File: "f", Lost: []storage.Span{{First: 3, Last: 4}}}, next(&e.salvages)
		},
		Stopping: func() bool { return false }, Spawn: func(fn func()) bool { fn(); return true },
		Fail: func(err error) { e.failure = err }, WakeHousekeeper: nothing, Checkpoint: nothing,
	})
	return e
}

func (e *engine) down(cause error) *Stream {
	d := &Stream{Record: &catalog.Record{Name: "S", Group: 5}, Cause: cause, Since: time.Now()}
	e.r.Add(d)
	return d
}

func TestRepair(t *testing.T) {
	damage := &storage.CorruptError{Reason: "test"}
	for name, tc := range map[string]struct {
		cause              error
		salvages, rebuilds []error
		salvaged           int
		state              string // the stream's state; "" if it is online
	}{
		"at once":                          {cause: damage, salvaged: 1},
		"the second time":                  {cause: damage, rebuilds: []error{damage}, salvaged: 2},
		"never":                            {cause: damage, rebuilds: []error{damage, damage, damage, nil}, salvaged: 3, state: "quarantined"},
		"the disk cannot be read":          {cause: damage, salvages: []error{syscall.EIO}, salvaged: 1, state: "quarantined"},
		"no room":                          {cause: damage, salvages: []error{syscall.ENOSPC}, salvaged: 1, state: "waiting"},
		"no room to rebuild it":            {cause: damage, rebuilds: []error{syscall.ENOSPC}, salvaged: 1, state: "waiting"},
		"no addresses: the file is intact": {cause: storage.ErrNoAddressSpace},
		"no addresses yet":                 {cause: storage.ErrNoAddressSpace, rebuilds: []error{storage.ErrNoAddressSpace}, state: "waiting"},
		"the storage has failed":           {cause: damage, rebuilds: []error{storage.ErrFailed}, salvaged: 1, state: "failed"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newTestEngine(t)
			e.salvages, e.rebuilds = tc.salvages, tc.rebuilds
			d := e.down(tc.cause)
			e.r.Start()
			state := ""
			switch {
			case e.failure != nil:
				state = "failed"
			case d.Quarantined():
				state = "quarantined"
			case d.Waiting():
				state = "waiting"
			case e.r.Find(d.ID()) != nil:
				state = "lost"
			}
			if state != tc.state || e.salvaged != tc.salvaged {
				t.Fatalf("the stream is %q, want %q; it was salvaged %d times", state, tc.state, e.salvaged)
			}
			if refused := d.Refusal(); state == "waiting" != errors.Is(refused, api.ErrInsufficientResources) && tc.cause == damage {
				t.Errorf("clients are told %v", refused)
			}
			if state != "waiting" {
				return
			}
			if e.r.Retry(); !d.Waiting() {
				t.Fatal("it is tried again though there is no more room")
			}
			e.r.o.Space.Freed.Add(1)
			if e.r.Retry(); e.r.Find(d.ID()) != nil {
				t.Error("it does not serve though there is room")
			}
		})
	}
}

// The advisory lists the lost messages and the quarantined files.
func TestReport(t *testing.T) {
	e := newTestEngine(t)
	ended := false
	d := e.down(&storage.CorruptError{Reason: "test"})
	d.AtEnd(func() { ended = true })
	e.r.Repair(d)
	if len(e.told) != 1 || e.told[0].LostMsgs != 2 || e.told[0].Stream != "S" || !ended {
		t.Fatalf("told is %+v", e.told)
	}
	if got := e.r.Stats(); got != (Stats{Repairs: 1, LostMsgs: 2}) {
		t.Errorf("%+v", got)
	}
	if e.r.Repair(d); e.salvaged != 1 {
		t.Error("a stream that serves is repaired")
	}
}

// The records of a stream that cannot be repaired are moved to its spill file, with a Skip record
// for any that the log has lost. The log then no longer needs them.
func TestParkBacklogs(t *testing.T) {
	e := newTestEngine(t)
	e.salvages = []error{syscall.EIO}
	publish := (&command.Publish{}).AppendTo(nil)
	e.log = []wal.Record{{LSN: 10, Data: publish}, {LSN: 11}, {LSN: 12, Data: publish}, {LSN: 13}}
	d := e.down(&storage.CorruptError{Reason: "test"})
	d.Begin(10, 20, nil)
	d.Backlog.Add(&wal.Record{LSN: 21, Data: []byte{byte(command.KindPurge)}})
	if err := e.r.SpillBacklogs(); err != nil || d.Holds() != 10 {
		t.Fatalf("while it is being repaired: %v, the log has to keep %d", err, d.Holds())
	}
	e.r.Repair(d)
	if err := os.MkdirAll(e.r.o.Dir.Stream(5), 0o700); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := e.r.SpillBacklogs(); err != nil || d.Holds() != 0 {
			t.Fatalf("%v, the log has to keep %d", err, d.Holds())
		}
	}
	var got []string
	if _, err := spill.Scan(filepath.Join(e.r.o.Dir.Stream(5), spill.FileName), func(r *wal.Record, _ uint32) error {
		kind := "record"
		if command.KindOf(r.Data) == command.KindSkip {
			kind = "skip"
		}
		got = append(got, kind)
		return nil
	}, func(spill.Gap) { t.Error("damaged") }); err != nil {
		t.Fatal(err)
	}
	if s := strings.Join(got, " "); s != "record skip record record skip" {
		t.Errorf("parked are: %s", s)
	}
}

// Requests can read why a stream is offline while its repair is quarantining it.
func TestReasonOfQuarantine(t *testing.T) {
	e := newTestEngine(t)
	d := e.down(errors.New("damage was found"))
	asked, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for first := true; !strings.Contains(d.Reason(), "could not be repaired (no way)"); first = false {
			if first {
				close(asked)
			}
			runtime.Gosched()
		}
	}()
	<-asked
	e.r.quarantine(d, errors.New("no way"))
	<-ended
}

func TestFound(t *testing.T) {
	var f Found
	a, b := new(filestore.Store), new(filestore.Store)
	first, second := errors.New("first"), errors.New("second")
	f.AddFile(a, first)
	f.AddFile(a, second)
	f.AddFile(b, second)
	f.Repaired(b)
	if got := f.Files(); len(got) != 1 || got[0] != (File{a, first}) || !errors.Is(f.TakeFile(a), first) || f.TakeFile(a) != nil {
		t.Errorf("files are %v", got)
	}
	for i := range uint64(MaxMessages) {
		if added, full := f.AddMessage(Message{a, MaxMessages - i}); !added || full {
			t.Fatalf("message %d: added %t, full %t", i, added, full)
		}
	}
	if added, full := f.AddMessage(Message{a, 7}); added || full {
		t.Error("a message is noted twice")
	}
	if added, full := f.AddMessage(Message{b, 7}); added || !full {
		t.Error("there is room for any number")
	}
	f.Forget(Message{a, 1})
	if got := f.Messages(); len(got) != MaxMessages-1 || got[0].Seq != 2 {
		t.Errorf("%d messages, from %d on", len(got), got[0].Seq)
	}
}
