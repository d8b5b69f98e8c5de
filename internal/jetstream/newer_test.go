package jetstream

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"go.etcd.io/bbolt"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/spill"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// TestNewerFormats checks that data written by a newer version is refused in every kind of file. It
// is not treated as damage, and nothing is changed.
func TestNewerFormats(t *testing.T) {
	ctx := testContext(t)
	filled := t.TempDir()
	n := startNode(t, filled)
	_, js := n.connect()
	must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}}))
	for range 10 {
		must(js.Publish(ctx, "s.x", []byte("kept")))
	}
	n.stop()

	srv, err := broker.New(broker.Options{NoListen: true})
	if err != nil {
		t.Fatal(err)
	}
	account := srv.Account()

	castagnoli := crc32.MakeTable(crc32.Castagnoli)
	sum := func(from uint32, parts ...string) uint32 {
		for _, p := range parts {
			from = crc32.Update(from, castagnoli, []byte(p))
		}
		return from
	}
	// value changes the format version of one value in a database.
	value := func(path, bucket, key string, version byte, sum func(content string) uint32) error {
		db, err := bbolt.Open(path, 0o600, nil)
		if err != nil {
			return err
		}
		err = db.Update(func(tx *bbolt.Tx) error {
			b := tx.Bucket([]byte(bucket))
			v := bytes.Clone(b.Get([]byte(key)))
			v[0] = version
			binary.LittleEndian.PutUint32(v[1:], sum(string(v[5:])))
			return b.Put([]byte(key), v)
		})
		return errors.Join(err, db.Close())
	}
	record := func(dir string, group storage.GroupID) error {
		l, err := wal.Open(wal.Options{FS: vfs.OS, Dir: filepath.Join(dir, "wal"), OnCommit: func([]wal.Record) {}})
		if err != nil {
			return err
		}
		if err := l.Replay(func(wal.Record) error { return nil }); err != nil {
			return err
		}
		_, err = l.Append(group, nil, []byte{31, 1, 2, 3}) // no record has that kind yet
		return errors.Join(err, l.Close())
	}
	streamFile := func(dir, name string) string { return filepath.Join(dir, "streams", catalog.GroupDir(2), name) }
	for name, change := range map[string]func(dir string) error{
		"meta.db": func(dir string) error {
			key := catalog.Key(2)
			return value(filepath.Join(dir, "meta.db"), catalog.Bucket, key, metadb.Newest+1, func(c string) uint32 {
				return sum(metadb.Newest, catalog.Bucket, "\x00", key, "\x00", c)
			})
		},
		"msgs.db": func(dir string) error {
			return value(streamFile(dir, "msgs.db"), "store", "identity", 6, func(c string) uint32 {
				return sum(sum(0, strings.Repeat("\x00", 16), "store")^(6^2), "identity", c)
			})
		},
		"floor": func(dir string) error {
			b, err := os.ReadFile(streamFile(dir, "floor"))
			if err != nil {
				return err
			}
			slot := b[:len(b)/2]
			binary.LittleEndian.PutUint32(slot[4:], binary.LittleEndian.Uint32(slot[4:])+1)
			end := len(slot) - 4
			binary.LittleEndian.PutUint32(slot[end:], sum(0, string(slot[:end])))
			return os.WriteFile(streamFile(dir, "floor"), b, 0o600)
		},
		"log segment": func(dir string) error {
			names, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
			if err != nil {
				return err
			}
			path := names[len(names)-1]
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			for _, at := range []int{0, 512} { // change both copies of the log segment's header
				if h := b[at : at+512]; bytes.HasPrefix(h, b[:8]) {
					h[8]++
					binary.LittleEndian.PutUint32(h[508:], sum(0, string(h[:508])))
				}
			}
			return os.WriteFile(path, b, 0o600)
		},
		"command of a stream":       func(dir string) error { return record(dir, 2) },
		"command of the meta group": func(dir string) error { return record(dir, storage.MetaGroup) },
		"parked.log": func(dir string) error {
			return os.WriteFile(streamFile(dir, "parked.log"), append(spill.Header(spill.Version+1), "and more"...), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "store")
			if err := os.CopyFS(dir, os.DirFS(filled)); err != nil {
				t.Fatal(err)
			}
			if err := change(dir); err != nil {
				t.Fatal(err)
			}
			before := contentsOf(t, dir)
			for range 2 { // the second start is refused too
				e, err := Open(Options{Account: account, Dir: dir, SegmentSize: 1 << 20})
				if err == nil {
					_ = e.Close()
					t.Fatal("it is opened")
				}
				if !errors.Is(err, storage.ErrFormat) || errors.Is(err, storage.ErrCorrupt) || !strings.Contains(err.Error(), "start the version that wrote it") {
					t.Errorf("the error is %v", err)
				}
			}
			after := contentsOf(t, dir)
			for path, b := range before {
				if after[path] != b {
					t.Errorf("%s has been changed", path)
				}
			}
			for path := range after {
				if _, ok := before[path]; !ok && (strings.Contains(path, "damaged") || strings.Contains(path, "parked/")) {
					t.Errorf("%s has been made", path)
				}
			}
		})
	}
}

// contentsOf returns the contents of a store's files. It omits those that every start changes: the
// log's new segment and the lock file.
func contentsOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	m := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		if name == "LOCK" || name == "ballast" || filepath.Dir(name) == "wal" {
			return nil
		}
		b, err := os.ReadFile(path)
		m[filepath.ToSlash(name)] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// An earlier program must refuse a store that this one has opened, even if it has stored nothing else.
func TestOpeningRaisesTheFormat(t *testing.T) {
	const earlier = metadb.Oldest - 1
	dir := t.TempDir()
	startNode(t, dir).stop()
	eachValue := func(visit func(b *bbolt.Bucket, bucket, key, value []byte) error) {
		db := must(bbolt.Open(filepath.Join(dir, "meta.db"), 0o600, nil))
		defer db.Close()
		err := db.Update(func(tx *bbolt.Tx) error {
			return tx.ForEach(func(bucket []byte, b *bbolt.Bucket) error {
				values := map[string][]byte{}
				err := b.ForEach(func(key, value []byte) error {
					values[string(key)] = bytes.Clone(value)
					return nil
				})
				for key, value := range values {
					err = errors.Join(err, visit(b, bucket, []byte(key), value))
				}
				return err
			})
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	// Make it the store of an earlier program, with that program's mark.
	eachValue(func(b *bbolt.Bucket, bucket, key, value []byte) error {
		if err := b.Delete(key); err != nil {
			return err
		}
		if string(bucket) == "store" {
			key = []byte("format")
		}
		summed := bytes.Join([][]byte{bucket, key, value[5:]}, []byte{0})
		value[0] = earlier
		binary.LittleEndian.PutUint32(value[1:], crc32.Update(earlier-1, crc32.MakeTable(crc32.Castagnoli), summed))
		return b.Put(key, value)
	})
	startNode(t, dir).stop()

	var format byte
	eachValue(func(_ *bbolt.Bucket, _, _, value []byte) error {
		format = max(format, value[0])
		return nil
	})
	if format != metadb.Oldest {
		t.Errorf("the store has format %d, want %d", format, metadb.Oldest)
	}
}
