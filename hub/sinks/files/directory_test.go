package files

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/simfs"
	"petiole/storage/vfs"
)

var morning = time.Date(2010, 12, 1, 8, 26, 0, 0, time.UTC)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), part) {
		t.Fatalf("got the error %v, want one with %q", err, part)
	}
}

func newDisk(t *testing.T, seed uint64) *simfs.FS {
	disk := simfs.New(seed)
	must(t, disk.MkdirAll("/out"))
	return disk
}

// writer uses a directory as a sink does.
type writer struct {
	*Directory
	t        *testing.T
	now      time.Time
	stream   string // of the edge
	position sink.Position
	events   []sink.Event // for the next commit
}

func newWriter(t *testing.T, disk vfs.FS) *writer {
	w := &writer{t: t, now: morning}
	d, err := New(Options{Directory: "/out", Disk: disk, Now: func() time.Time { return w.now }})
	must(t, err)
	w.Directory = d
	return w
}

func (w *writer) open() error {
	p, events, err := w.Open(w.t.Context())
	if err == nil {
		w.position, w.events = p, events
	}
	return err
}

// write commits the sales with these numbers, under the next sequences.
func (w *writer) write(sales ...uint64) error {
	rows := make([]sink.Row, len(sales))
	for i, n := range sales {
		rows[i].Payload, rows[i].JSON = fmt.Append(nil, n), true
		rows[i].Place = sink.Place{Edge: "north", Stream: w.stream, Seq: n, Time: int64(n)}
		binary.BigEndian.PutUint64(rows[i].ID[:], n)
	}
	return w.commit(rows)
}

func (w *writer) commit(rows []sink.Row) error {
	b := &sink.Batch{Rows: rows, Events: w.events, Position: w.position}
	b.Position.Stream = "SALES"
	for i := range rows {
		b.Position.Sequence++
		rows[i].Seq = b.Position.Sequence
	}
	p, err := w.Commit(w.t.Context(), b)
	if err == nil {
		w.position, w.events = p, nil
	}
	return err
}

// fill opens the directory, and commits a sale and an event for each sequence up to last.
func (w *writer) fill(last uint64) error {
	err := w.open()
	for err == nil && w.position.Sequence < last {
		w.events = []sink.Event{{Kind: sink.Gap}}
		err = w.write(w.position.Sequence + 1)
	}
	return err
}

// restore rewinds to a sequence, and forgets all that is not on disk.
func (w *writer) restore(shared uint64) {
	w.events = append(w.findMissing(), sink.Event{Kind: sink.Restore, First: shared + 1, Last: w.position.Sequence})
	w.position.Sequence = shared
	must(w.t, w.write())
	w.Close()
	must(w.t, w.open())
}

func unzip(t *testing.T, zipped []byte) []byte {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(zipped))
	must(t, err)
	text, err := io.ReadAll(r)
	must(t, err)
	return text
}

func sales(t *testing.T, disk *simfs.FS) (found []uint64) {
	t.Helper()
	for _, name := range disk.Names(".jsonl.gz") {
		for text := range bytes.Lines(unzip(t, disk.Contents(name))) {
			var l struct{ Data uint64 }
			must(t, json.Unmarshal(text, &l))
			found = append(found, l.Data)
		}
	}
	return found
}

func wantSales(t *testing.T, disk *simfs.FS, want ...uint64) {
	t.Helper()
	if got := sales(t, disk); !slices.Equal(got, want) {
		t.Fatalf("the files have the sales %v, want %v", got, want)
	}
}

// finish lets a new writer fill the directory on another day, so a repeated file gets another name.
func finish(t *testing.T, disk *simfs.FS, committed uint64) {
	t.Helper()
	w := newWriter(t, disk)
	w.now = morning.AddDate(0, 0, 1)
	must(t, w.open())
	if w.position.Sequence < committed {
		t.Fatalf("the position went back from %d to %d", committed, w.position.Sequence)
	}
	must(t, w.fill(3))
	if names, _ := disk.List("/out/.sink"); len(names) > 3 {
		t.Fatalf("more than head, position and lock are left: %v", names)
	}
	disk = disk.PowerCut()
	wantSales(t, disk, 1, 2, 3)
	if names := disk.Names(".event"); len(names) != 3 {
		t.Fatalf("events: %v", names)
	}
}

// The second cut hits the recovery from the first.
func TestCutAtEveryOperation(t *testing.T) {
	for step, done := 1, false; !done; step++ {
		for seed := range 24 {
			disk := newDisk(t, uint64(100*step+seed))
			disk.CutAtNth(step)
			w := newWriter(t, disk)
			done = w.fill(2) == nil
			public := uint64(len(sales(t, disk)))
			if seed%2 == 0 {
				disk = disk.PowerCut()
			} else {
				disk = disk.Kill()
			}
			disk.CutAtNth(1 + seed/2)
			if err := newWriter(t, disk).fill(2); err != nil && !errors.Is(err, simfs.ErrPowerOff) {
				t.Fatalf("step %d, seed %d: %v", step, seed, err)
			}
			finish(t, disk.PowerCut(), max(public, w.position.Sequence))
		}
	}
}

// One writer stalls before each of its steps. Meanwhile another runs up to each of its own steps.
func TestTwoWriters(t *testing.T) {
	stride := 1
	if testing.Short() {
		stride = 7
	}
	for stall, stalled := 1, true; stalled; stall++ {
		for steps, stopped := 0, true; stopped; steps += stride {
			disk := newDisk(t, 1)
			first, second := newWriter(t, disk), newWriter(t, disk)
			run := func(w *writer) {
				if err := w.fill(2); err != nil && !errors.Is(err, sink.ErrConflict) && !errors.Is(err, vfs.ErrLocked) {
					t.Errorf("stall %d, steps %d: %v", stall, steps, err)
				}
			}
			parked, resume, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
			stalled, stopped = false, false
			before(disk, stall, func() {
				stalled = true
				before(disk, steps+1, func() { close(parked); <-resume })
				go func() { run(second); close(ended) }()
				select {
				case <-parked:
					stopped = true
				case <-ended:
					disk.SetHook(nil)
				}
			})
			run(first)
			close(resume)
			if stalled {
				<-ended
			}
			disk.SetHook(nil)
			finish(t, disk, max(first.position.Sequence, second.position.Sequence))
		}
	}
}

// before calls fn before the disk's nth change from now.
func before(disk *simfs.FS, n int, fn func()) {
	disk.SetHook(func(simfs.Op, string) error {
		n--
		if n == 0 {
			fn()
		}
		return nil
	})
}

func TestFailingDisk(t *testing.T) {
	for step := range 45 {
		disk := newDisk(t, 1)
		mend := disk.Inject(simfs.Fault{Op: simfs.OpAny, After: step, Err: syscall.ENOSPC})
		w := newWriter(t, disk)
		if err := w.fill(2); err != nil {
			wantError(t, err, "move old files away")
		}
		mend()
		must(t, w.fill(2))
		finish(t, disk, 2)
	}
}

func TestRetriesLeaveNothing(t *testing.T) {
	for _, op := range []simfs.Op{simfs.OpWrite, simfs.OpRename} {
		disk := newDisk(t, 1)
		w := newWriter(t, disk)
		must(t, w.fill(1))
		names := disk.Names("")
		disk.Inject(simfs.Fault{Op: op, Times: -1, Err: syscall.EROFS})
		first := w.fill(2)
		wantError(t, first, "ReadWritePaths")
		wantError(t, w.fill(2), first.Error())
		if now := disk.Names(""); !slices.Equal(now, names) {
			t.Errorf("the files %v became %v", names, now)
		}
	}
}

func TestRefusals(t *testing.T) {
	wantError(t, newWriter(t, simfs.New(1)).open(), "mount")
	for want, damage := range map[string]func(*simfs.FS){
		"incomplete": func(d *simfs.FS) { d.Lose(d.Names(headSuffix)[0]) },
		"damaged":    func(d *simfs.FS) { d.FlipAny(positionSuffix) },
		"no position for them, such as 2010-12-01/0000000002": func(d *simfs.FS) {
			d.Lose(d.Names(headSuffix)[0])
			d.Lose(d.Names(positionSuffix)[0])
		},
		"0000000003-3-3.jsonl.gz, and a refill would double their rows; move the files with numbers above 2 away": func(d *simfs.FS) { d.SetContents("/out/2010-12-02/0000000003-3-3.jsonl.gz", nil) },
	} {
		disk := newDisk(t, 1)
		w := newWriter(t, disk)
		must(t, w.fill(2))
		damage(disk)
		wantError(t, w.open(), want)
	}
}

func TestRestores(t *testing.T) {
	disk := newDisk(t, 1)
	w := newWriter(t, disk)
	must(t, w.fill(5))
	w.restore(1)
	must(t, w.write(6, 7, 5))
	w.restore(3) // before 2, 3 and 4 have come again
	must(t, w.write(5, 4, 3, 2))
	w.now = w.now.AddDate(0, 2, 0)
	must(t, w.write(8))
	if len(w.cache.ids) > 0 {
		t.Error("the IDs stay in memory")
	}
	w.restore(6) // sequence 7 was sale 2, which is in an old file
	must(t, w.write(2, 8, 9))
	wantSales(t, disk, 1, 2, 3, 4, 5, 6, 7, 8, 9)
	if w.position.Counts != (sink.Counts{Written: 9, Repeated: 7}) || len(disk.Names(".event")) != 8 {
		t.Error(w.position.Counts, disk.Names(".event"))
	}
}

// The restored stream has the sales 1 to 4, and then gets them all again.
func TestRestoreWhileBehind(t *testing.T) {
	disk := newDisk(t, 1)
	w := newWriter(t, disk)
	must(t, w.fill(1))
	w.position.State.Last = 4
	w.restore(0)
	must(t, w.write(1, 2))
	must(t, w.write(3, 4, 1, 2, 3))
	w.Close()
	must(t, w.open())
	must(t, w.write(4, 5))
	wantSales(t, disk, 1, 2, 3, 4, 5)
}

func TestEmptyFilesMayBeRemoved(t *testing.T) {
	disk := newDisk(t, 1)
	must(t, newWriter(t, disk).fill(2))
	for _, name := range disk.Names("") {
		if len(disk.Contents(name)) == 0 {
			disk.Lose(name)
		}
	}
	finish(t, disk, 2)
}

func TestReportsAMissingNewestFileOnce(t *testing.T) {
	disk := newDisk(t, 1)
	w := newWriter(t, disk)
	must(t, w.fill(3))
	files := disk.Names(".gz")
	disk.Lose(files[0])
	must(t, w.write())
	disk.Lose(files[2])
	wantError(t, w.write(4), sink.ErrConflict.Error())
	must(t, w.open())
	if len(w.events) != 1 || w.events[0].Kind != sink.Missing || !strings.Contains(w.events[0].Text, "0000000003-3-3") {
		t.Fatalf("events: %v", w.events)
	}
	must(t, w.write())
	must(t, w.open())
	if w.events != nil {
		t.Errorf("again: %v", w.events)
	}
	must(t, w.write(4))
}

func TestSkipsRepeatsWithoutAnEvent(t *testing.T) {
	disk := newDisk(t, 1)
	w := newWriter(t, disk)
	must(t, w.open())
	for _, batch := range [][]uint64{{1, 3}, {1, 2, 3}, {4, 4, 5}, {5, 6}} {
		must(t, w.write(batch...))
	}
	w.stream = "MIRROR"
	must(t, w.write(1, 2))
	must(t, w.write(6, 7))
	wantSales(t, disk, 1, 3, 2, 4, 5, 6, 7)
	if names := disk.Names(".event"); len(names) > 0 {
		t.Error(names)
	}
}

func TestStreamsOfOneEdge(t *testing.T) {
	type batch struct {
		stream string
		sales  []uint64
	}
	for name, batches := range map[string][]batch{
		"a mirror replaces a filter": {{"POS", []uint64{2, 3, 5}}, {"COPY", []uint64{1}}, {"COPY", []uint64{2, 3}}, {"COPY", []uint64{4, 5}}},
		"a mirror overtakes":         {{"POS", []uint64{1}}, {"COPY", []uint64{2, 3}}, {"POS", []uint64{2}}, {"POS", []uint64{3, 4, 5}}, {"COPY", []uint64{4, 5}}},
	} {
		disk := newDisk(t, 1)
		for _, b := range batches {
			w := newWriter(t, disk)
			w.stream = b.stream
			must(t, w.open())
			must(t, w.write(b.sales...))
		}
		if got := slices.Sorted(slices.Values(sales(t, disk))); !slices.Equal(got, []uint64{1, 2, 3, 4, 5}) {
			t.Errorf("%s: the files have %v", name, got)
		}
	}
	w := newWriter(t, newDisk(t, 1))
	must(t, w.open())
	for _, b := range []batch{{"A", []uint64{1}}, {"B", []uint64{2}}, {"A", []uint64{5}}, {"B", []uint64{3}}, {"B", []uint64{4}}} {
		w.stream = b.stream
		must(t, w.write(b.sales...))
	}
	if len(w.cache.files) > 0 {
		t.Error("an unrelated stream that lags has caused a search")
	}
}

// Two sources copy a stream out of order, and old files are removed.
func TestLateRowsNeedOnlyRecentFiles(t *testing.T) {
	disk := newDisk(t, 1)
	w := newWriter(t, disk)
	must(t, w.open())
	for _, sale := range []uint64{1, 2, 4} {
		w.now = w.now.Add(snapshotAge)
		must(t, w.write(sale))
	}
	disk.Lose(disk.Names(".gz")[0])
	must(t, w.write(3, 2))
	wantSales(t, disk, 2, 4, 3)
	if events := w.position.State.Latest; events != nil {
		t.Error(events)
	}
}

func TestWarnsOfRepeats(t *testing.T) {
	limit := maxIDs
	for want, damage := range map[string]func(*simfs.FS, []string){
		"[]":               func(d *simfs.FS, files []string) { d.Lose(files[0]); d.Lose(files[1]) }, // not needed
		"number 3 is gone": func(d *simfs.FS, files []string) { d.Lose(files[2]) },
		"is damaged":       func(d *simfs.FS, files []string) { d.Flip(files[2], 300) },
		"only 2 rows":      func(*simfs.FS, []string) { maxIDs = 2 },
	} {
		disk := newDisk(t, 1)
		w := newWriter(t, disk)
		must(t, w.fill(5))
		damage(disk, disk.Names(".gz"))
		err := w.write(3, 4)
		maxIDs = limit
		must(t, err)
		if events := w.position.State.Latest; !strings.Contains(fmt.Sprint(events), want) || w.position.Repeated != uint64(2-len(events)) {
			t.Errorf("got the events %v, want %q; %+v", events, want, w.position.Counts)
		}
	}
}

func TestEventNamesDoNotReturn(t *testing.T) {
	var names []string
	for i := range 2 {
		disk := newDisk(t, 1)
		w := newWriter(t, disk)
		w.now = morning.Add(time.Duration(i) * time.Second)
		must(t, w.fill(1))
		names = append(names, disk.Names(".event")...)
	}
	if names[0] == names[1] {
		t.Error(names)
	}
}

func TestRealFiles(t *testing.T) {
	dir := t.TempDir()
	w := newWriter(t, vfs.OSDisk)
	w.options.Directory = dir + "/"
	must(t, os.Chmod(dir, 0o700))
	must(t, w.open())
	must(t, os.Chmod(dir, 0o750))
	rows := []sink.Row{
		{Time: morning, ID: [16]byte{1}, Edge: `O"Hara`, Subject: `a.>\x00`, Payload: []byte("{\n\"id\": 1.50}"), JSON: true, Headers: []byte(`{"K":"v"}`), Stored: morning},
		{ID: [16]byte{2}, Payload: bytes.Repeat([]byte{0xff}, 3*bufferSize)},
		{ID: [16]byte{3}},
		{ID: [16]byte{4}, Payload: []byte("[]\x00"), Repaired: []byte("[]")},
	}
	must(t, w.commit(rows))
	name := filepath.Join(dir, "2010-12-01", "0000000001-1-4.jsonl.gz")
	zipped, err := os.ReadFile(name)
	must(t, err)
	lines := strings.Split(string(unzip(t, zipped)), "\n")
	for i, want := range []string{
		`{"time":"2010-12-01T08:26:00.000000Z","id":"01000000-0000-0000-0000-000000000000","edge":"O\"Hara","subject":"a.>\\x00",` +
			`"data":{"id":1.50},"raw":null,"headers":{"K":"v"},"seq":1,"stored":"2010-12-01T08:26:00.000000Z"}`,
		`"edge":null,"subject":"","data":null,"raw":"////`,
		`"data":null,"raw":"","headers":null`,
		`"data":[],"raw":"W10A"`,
	} {
		if !strings.Contains(lines[i], want) {
			t.Errorf("got %.300s, want %s", lines[i], want)
		}
	}
	for path, want := range map[string]fs.FileMode{name: 0o640, filepath.Dir(name): 0o750} {
		info, err := os.Stat(path)
		must(t, err)
		if runtime.GOOS != "windows" && info.Mode().Perm() != want {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
	}
	w.restore(0)
	must(t, w.commit(rows))
	if w.position.Counts != (sink.Counts{Written: 2, Raw: 2, Repeated: 4}) {
		t.Error(w.position.Counts)
	}
}

func TestCommitRenewsTheAgeOfThePosition(t *testing.T) {
	w := newWriter(t, vfs.OSDisk)
	w.options.Directory = t.TempDir()
	must(t, w.fill(1))
	must(t, os.Chtimes(w.private(w.position.Token+headSuffix), morning, morning))
	must(t, w.write())
	info, err := os.Stat(w.private(w.position.Token + headSuffix))
	must(t, err)
	if !info.ModTime().After(morning) {
		t.Errorf("the head is from %v", info.ModTime())
	}
}
