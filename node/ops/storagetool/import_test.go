package storagetool

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/testkit/enginetest"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// natsFixture unpacks a store of a real nats-server. It keeps only the named streams of account A, if there are any.
// want has the counts that the server itself reported. test/interop/cmd/natsfixtures compares the contents.
func natsFixture(t *testing.T, version, store string, only ...string) (dir string, want map[string]Counts) {
	t.Helper()
	z := must(zip.OpenReader("../../../internal/jetstream/natsformat/testdata/" + version + ".zip"))
	defer z.Close()
	dir = t.TempDir()
	parts := []string{"."}
	if len(only) > 0 {
		parts = nil
	}
	for _, name := range only {
		parts = append(parts, "jetstream/A/streams/"+name)
	}
	for _, part := range parts {
		must(0, os.CopyFS(filepath.Join(dir, part), must(fs.Sub(must(fs.Sub(z, store)), part))))
	}
	var reported map[string]struct {
		State     natsformat.State
		Consumers map[string]any
	}
	must(0, json.Unmarshal(must(fs.ReadFile(z, "want.json")), &reported))
	want = map[string]Counts{}
	for name, r := range reported {
		want[name] = Counts{r.State.Messages, r.State.LastSeq, len(r.Consumers)}
	}
	return dir, want
}

// tree returns a checksum of each file below dir.
func tree(dir string) map[string]uint32 {
	sums := map[string]uint32{}
	must(0, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if sums[name] = 0; err == nil && e.Type().IsRegular() {
			sums[name] = crc32.ChecksumIEEE(must(os.ReadFile(name)))
		}
		return err
	}))
	return sums
}

func TestImportNATS(t *testing.T) {
	for version, store := range map[string]string{"2.10.27": "stopped", "2.15.2": "killed"} {
		from, want := natsFixture(t, version, store)
		before := tree(from)
		dir, announced := filepath.Join(t.TempDir(), "store"), 0
		r := must(ImportNATS(t.Context(), from, dir, ImportOptions{Progress: func(ImportProgress) { announced++ }}))
		got := map[string]Counts{}
		for _, s := range r.Streams {
			got[s.Account+"/"+s.Stream] = s.Stored
		}
		if !reflect.DeepEqual(got, want) || announced != len(want) || len(must(open(t, dir).Stat()).Streams) != len(want) {
			t.Errorf("%s: imported %v with %d reports, want %v", version, got, announced, want)
		}
		if !reflect.DeepEqual(tree(from), before) {
			t.Errorf("%s: the import has changed its source", version)
		}
		// The killed server's files still have the two messages that max_msgs has removed.
		if killed := store == "killed"; killed != (len(r.Notes) > 0) || killed != slices.Contains(r.Notes, "stream A/NEWEST: its limits or TTLs removed 2 of the messages") {
			t.Errorf("%s %s: notes %q", version, store, r.Notes)
		}
	}
}

// usedStore makes a store without streams, which has a device's key and a value in its meta database.
func usedStore(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "store")
	_, e := enginetest.Start(t, engine.Options{Dir: dir, SegmentSize: 64 << 10})
	must(0, errors.Join(e.Meta().Put("test", metadb.KV{Key: "key", Value: []byte("value")}), e.Close()))
	must(0, os.WriteFile(filepath.Join(dir, "device.nk"), []byte("key"), 0o600))
	return dir
}

func TestImportKeepsTheRestOfAUsedStore(t *testing.T) {
	from, _ := natsFixture(t, "2.12.15", "stopped", "JOBS")
	dir := usedStore(t)
	held := must(Open(dir))
	if _, err := ImportNATS(t.Context(), from, dir, ImportOptions{}); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("a locked store: %v", err)
	}
	must(0, held.Close())

	must(ImportNATS(t.Context(), filepath.Join(from, "jetstream"), dir, ImportOptions{}))
	meta := must(metadb.OpenReadOnly(filepath.Join(dir, "meta.db")))
	value, err := meta.Get("test", "key")
	must(0, errors.Join(err, meta.Close()))
	if string(value) != "value" || string(must(os.ReadFile(filepath.Join(dir, "device.nk")))) != "key" || len(Leftovers(dir)) > 0 {
		t.Errorf("the value is %q, and the leftovers are %v", value, Leftovers(dir))
	}
	if _, err := ImportNATS(t.Context(), from, dir, ImportOptions{}); !errors.Is(err, errHasStreams) {
		t.Errorf("a second import: %v", err)
	}
	if st := must(open(t, dir).Stat()); len(st.Streams) != 1 || st.Streams[0].Messages != 7 {
		t.Errorf("the store has %+v", st.Streams)
	}
}

func TestFailedImportLeavesNothing(t *testing.T) {
	write := func(name, text string) { must(0, os.WriteFile(name, []byte(text), 0o600)) }
	for name, c := range map[string]struct {
		before, during func(orders string, cancel func())
		want           string
	}{
		"damaged":     {before: func(dir string, _ func()) { write(filepath.Join(dir, "msgs", "2.blk"), "junk") }, want: `2.blk": the record at byte 0`},
		"encrypted":   {before: func(dir string, _ func()) { write(filepath.Join(dir, "meta.key"), "key") }, want: `meta.key": the stream is encrypted`},
		"running":     {during: func(dir string, _ func()) { write(filepath.Join(dir, "msgs", "new"), "") }, want: "stop nats-server"},
		"interrupted": {during: func(_ string, cancel func()) { cancel() }, want: "canceled"},
	} {
		for _, dir := range []string{filepath.Join(t.TempDir(), "store"), usedStore(t)} {
			from, _ := natsFixture(t, "2.15.2", "stopped", "JOBS", "ORDERS")
			orders := filepath.Join(from, "jetstream", "A", "streams", "ORDERS")
			ctx, cancel := context.WithCancel(t.Context())
			if c.before != nil {
				c.before(orders, cancel)
			}
			before := tree(filepath.Dir(dir))
			_, err := ImportNATS(ctx, from, dir, ImportOptions{Progress: func(p ImportProgress) {
				if p.Number == 2 && c.during != nil {
					c.during(orders, cancel)
				}
			}})
			cancel()
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
			if !reflect.DeepEqual(tree(filepath.Dir(dir)), before) || len(Leftovers(dir)) > 0 {
				t.Errorf("%s: the target has changed", name)
			}
		}
	}
}

// The engine's error for a full disk depends on the write that meets it.
func TestImportExplainsAFullDisk(t *testing.T) {
	for _, cause := range []error{api.ErrInsufficientResources, api.ErrStorageResourcesExceeded, wal.ErrNoSpace, syscall.ENOSPC} {
		err := explainFullDisk(fmt.Errorf("stream ORDERS: %w", cause))
		if !errors.Is(err, syscall.ENOSPC) || !strings.HasSuffix(err.Error(), "import again") {
			t.Errorf("%v: got %v", cause, err)
		}
	}
	if err := explainFullDisk(errHasStreams); !errors.Is(err, errHasStreams) {
		t.Errorf("another error: got %v", err)
	}
}

func TestImportRefusesWrongDirectories(t *testing.T) {
	from, _ := natsFixture(t, "2.15.2", "stopped", "EMPTY")
	other := t.TempDir()
	for _, c := range []struct{ from, to, want string }{
		{from, from, "overlap"},
		{from, filepath.Join(from, "jetstream", "new"), "overlap"},
		{other, filepath.Join(other, "store"), "has no streams of nats-server"},
		{filepath.Join(other, "absent"), filepath.Join(other, "store"), "not a directory"},
	} {
		if _, err := ImportNATS(t.Context(), c.from, c.to, ImportOptions{}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s into %s: got %v, want %q", c.from, c.to, err, c.want)
		}
	}
}

func TestImportAfterJoinKeepsTheKey(t *testing.T) {
	from, _ := natsFixture(t, "2.15.2", "stopped")
	dir := t.TempDir()
	key := filepath.Join(dir, "device.nk")
	must(0, os.WriteFile(key, []byte("seed"), 0o600))
	r := must(ImportNATS(t.Context(), from, dir, ImportOptions{}))
	if st := must(open(t, dir).Stat()); len(st.Streams) != len(r.Streams) || string(must(os.ReadFile(key))) != "seed" {
		t.Errorf("the store has %d of %d streams, or another key", len(st.Streams), len(r.Streams))
	}
	if !HasNATSStreams(from) || HasNATSStreams(dir) {
		t.Error("the two kinds of stores are not told apart")
	}
}

func TestImportNamesWhatNATSServerDoesNotRepair(t *testing.T) {
	s := &natsStore{root: t.TempDir()}
	for file, want := range map[string]string{
		"A/streams/S/meta.inf":      "move its directory",
		"A/streams/S/obs/C/o.dat":   "move this consumer's directory",
		"A/streams/S/sources.db":    "move this index",
		"A/streams/S/msgs/sched.db": "move this index",
		"A/streams/obs/msgs/1.blk":  "start nats-server",
	} {
		if err := s.unreadable(&natsformat.Error{File: file, Err: fs.ErrNotExist}); !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", file, err)
		}
	}
}
