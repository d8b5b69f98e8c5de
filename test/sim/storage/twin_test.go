package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/simbolt"
	"petiole/storage/wal"
)

// Apply must depend only on the records, or the replicas of a stream would diverge. TestTwin
// simulates a node and then gives only its committed records to a second node, the twin, which has
// its own disk, clock and free space. At each record where the first node checkpointed a stream,
// the twin must have the same messages, sequences, consumers and other saved state.

func TestTwin(t *testing.T) {
	n, total := runSeeds(t, 10, func(seed uint64) (counts, []string, error) {
		w := simulateTwin(t, seed, false)
		return w.counts, w.trace, w.err
	})
	if n >= 10 && total.Compared < 10*n {
		t.Error("the twins compare too little")
	}
}

// errDiffers reports that the twin's state differs from the node's.
var errDiffers = errors.New("the twin differs")

// TestMissedRecord tests TestTwin itself: it must detect a twin that misses a record.
func TestMissedRecord(t *testing.T) {
	for seed := range uint64(20) {
		if w := simulateTwin(t, seed, true); errors.Is(w.err, errDiffers) {
			t.Logf("found with seed %d: %.300v", seed, w.err)
			return
		}
	}
	t.Error("not found")
}

// simulateTwin simulates a node, and then a second node (the twin) that replays its records. If
// misses is set, one record is withheld from the twin.
func simulateTwin(t *testing.T, seed uint64, misses bool) *twin {
	w := &twin{t: t, j: newJournal(t, seed), rng: rand.New(rand.NewPCG(seed, 7)), damaged: map[string]bool{}}
	var err error
	if w.counts, w.trace, err = simulateFor(t, seed, "", w.j); err != nil {
		w.fail("the node itself: %w", err)
		return w
	}
	if w.left = w.j.records; misses && len(w.left) > 0 {
		w.left = slices.Delete(w.left, len(w.left)/4, len(w.left)/4+1)
	}
	w.run(seed)
	return w
}

// twin is a second node that applies the records which the simulated node has committed.
type twin struct {
	t       *testing.T
	j       *journal
	rng     *rand.Rand
	m       *machine
	r       *jetstream.Replica
	left    []wal.Record    // the records that are not applied yet
	damaged map[string]bool // the streams whose files the test has damaged, by directory name
	counts  counts
	trace   []string
	err     error
}

func (w *twin) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf(format, args...)
		w.logf("FAILED: %v", w.err)
	}
}

func (w *twin) logf(format string, args ...any) {
	w.trace = append(w.trace, "twin: "+fmt.Sprintf(format, args...))
}

func (w *twin) run(seed uint64) {
	w.m = newMachine(w.t, seed, 1)
	defer w.m.close()
	defer watchdog(seed, time.Minute)()
	slices.SortStableFunc(w.j.images, func(a, b *image) int { return cmp.Compare(a.applied, b.applied) })
	synctest.Test(w.t, func(*testing.T) {
		w.m.boot()
		time.Sleep(time.Duration(w.rng.Int64N(int64(1000 * time.Hour)))) // give the twin a different clock
		w.open()
		for images := w.j.images; len(images) > 0 && w.err == nil; {
			n := w.together(images)
			w.advance(images[n-1].applied)
			for _, im := range images[:n] {
				if w.err == nil {
					w.compare(im)
				}
			}
			images = images[n:]
		}
		if w.r == nil {
			return
		}
		if err := w.r.Close(); err != nil {
			w.fail("closing: %w", err)
		}
	})
}

func (w *twin) open() {
	srv, err := broker.New(broker.Options{JetStream: true})
	w.r = nil
	if err == nil {
		w.r, err = jetstream.OpenReplica(jetstream.Options{
			Account: srv.Account(), Dir: w.m.dir, FS: w.m.fs(), SegmentSize: 64 << 10, WALBudget: 256 << 10, TableBudget: 16 << 10, SweepSlice: w.j.slice,
		})
	}
	if err != nil {
		w.fail("%w", err)
	}
}

// together returns how many of the first node's next checkpoints (images) can all be compared with
// one checkpoint of the twin. The twin makes its checkpoint at the last of these images. So an
// earlier image qualifies only if no record changes its stream in between.
func (w *twin) together(images []*image) int {
	n := 0
	for _, r := range w.left {
		changes := func(im *image) bool { return r.Group == storage.MetaGroup || catalog.GroupDir(r.Group) == im.group }
		if n == len(images) || slices.ContainsFunc(images[:n], changes) {
			break
		}
		for n < len(images) && images[n].applied <= r.LSN {
			n++
		}
	}
	return max(n, 1)
}

// advance applies the records up to last and makes a checkpoint.
func (w *twin) advance(last storage.LSN) {
	for w.err == nil && len(w.left) > 0 && w.left[0].LSN <= last {
		w.apply(last)
	}
	for i := 0; i < 2 && w.err == nil; i++ { // the first call may only finish a checkpoint that failed on a full disk
		if err := w.r.Checkpoint(); err != nil && !errors.Is(err, storage.ErrCorrupt) {
			w.fail("checkpoint: %w", err)
		}
	}
	synctest.Wait()
}

// apply submits some of the remaining records to the twin, none with an LSN above last.
func (w *twin) apply(last storage.LSN) {
	many := 1 + w.rng.IntN(2<<w.rng.IntN(6))
	for many > len(w.left) || w.left[many-1].LSN > last {
		many--
	}
	list := w.left[:many]
	w.left = w.left[many:]
	full := w.rng.IntN(10) == 0
	if full {
		w.logf("the disk is full")
		w.m.fill(w.rng.Int64N(4 << 10))
	}
	n, err := w.r.Apply(list)
	if full {
		time.Sleep(time.Duration(w.rng.Int64N(int64(3 * time.Second))))
		w.m.makeRoom()
		time.Sleep(resumeWithin)
		if errors.Is(err, syscall.ENOSPC) && !errors.Is(err, wal.ErrNoSpace) {
			w.logf("has stopped: %v", err)
			w.restart(false)
			err = nil
		}
	}
	// On a full disk, the log accepts only the records that fit into its reserved space, but it
	// frees more space meanwhile. So retry with the remaining records.
	for tries, more := 0, 0; errors.Is(err, wal.ErrNoSpace) && tries < 50; tries++ {
		time.Sleep(resumeWithin)
		more, err = w.r.Apply(list[n:])
		n += more
	}
	if n < len(list) && err == nil {
		_, err = w.r.Apply(list[n:])
	}
	if err != nil {
		w.fail("%w", err)
	}
	switch w.rng.IntN(16) {
	case 0, 1, 2:
		time.Sleep(time.Duration(w.rng.Int64N(int64(time.Hour))))
	case 3:
		w.restart(w.rng.IntN(2) == 0)
	}
}

// restart stops the twin in a random way and starts it again. If damage is set, it damages a
// stream's files in between.
func (w *twin) restart(damage bool) {
	power := w.rng.IntN(2) == 0
	w.m.powerOff()
	_ = w.r.Close() // fails, because the disk is powered off
	if err := w.m.next(power); err != nil {
		w.fail("%w", err)
	}
	w.m.boot()
	files := slices.DeleteFunc(w.m.bolt.Files(), func(f simbolt.File) bool { return filepath.Base(f.Name) != msgstore.FileName })
	if len(files) > 0 && damage {
		w.damage(files[w.rng.IntN(len(files))])
	}
	w.logf("restart, power cut: %v", power)
	w.open()
}

// damage flips one bit in a stream's file, or one bit in each of several messages.
func (w *twin) damage(f simbolt.File) {
	group := filepath.Base(filepath.Dir(f.Name))
	w.damaged[group] = true
	bits := []int64{w.rng.Int64N(f.Size * 8)}
	if w.rng.IntN(4) > 0 {
		b, err := os.ReadFile(f.Name)
		if err != nil {
			w.fail("%w", err)
		}
		for at := range min(int(f.Size), len(b)) {
			isContent := bytes.HasPrefix(b[at:], []byte("content ")) || bytes.HasPrefix(b[at:], []byte("\x28\xb5\x2f\xfd")) // or a zstd frame
			if isContent && w.rng.IntN(4) == 0 {
				bits = append(bits, int64(at)*8)
			}
		}
		bits = bits[min(1, len(bits)-1):]
	}
	for _, bit := range bits {
		if err := w.m.bolt.Flip(f.Name, bit); err != nil {
			w.fail("%w", err)
		}
	}
	w.logf("bits %d of stream %s are flipped", bits, group)
}

// stopped reports whether one of the twin's streams has stopped applying records because it found
// damage in its file.
func (w *twin) stopped(group string) bool {
	return slices.ContainsFunc(w.r.OfflineStreams(), func(d jetstream.OfflineStream) bool { return catalog.GroupDir(d.Group) == group })
}

// compare checks one of the twin's streams against the node's checkpoint of that stream.
func (w *twin) compare(want *image) {
	damaged := w.damaged[want.group]
	if w.stopped(want.group) {
		if !damaged {
			w.fail("stream %s has stopped, and is not damaged", want.group)
		}
		return
	}
	got, err := w.m.image(want.group)
	if err != nil && damaged {
		return // the test has damaged this stream, so it cannot be compared, and the twin has not noticed the damage yet
	}
	if err != nil {
		w.fail("%w", err)
		return
	}
	w.counts.Compared++
	differ := func(format string, args ...any) {
		w.fail("%w in stream %s at record %d: %s", errDiffers, want.group, want.applied, fmt.Sprintf(format, args...))
	}
	if got.state != want.state {
		differ("%+v, want %+v", got.state, want.state)
		return
	}
	if damaged { // unreadable messages still count as stored
		want.msgs = slices.DeleteFunc(want.msgs, func(m storage.Message) bool {
			return !slices.ContainsFunc(got.msgs, func(g storage.Message) bool { return g.Seq == m.Seq })
		})
	}
	if !slices.EqualFunc(got.msgs, want.msgs, func(a, b storage.Message) bool {
		return a.Seq == b.Seq && a.Time == b.Time && a.Subject == b.Subject && bytes.Equal(a.Header, b.Header) && bytes.Equal(a.Data, b.Data)
	}) {
		differ("messages %v, want %v", seqs(got.msgs), seqs(want.msgs))
		return
	}
	keys := maps.Clone(got.kvs)
	maps.Copy(keys, want.kvs)
	delete(keys, "erase") // ignore this key: the progress of erasing deleted messages differs between nodes
	// Ignore the TTL index, whose layout depends on when a node started.
	maps.DeleteFunc(keys, func(key string, _ []byte) bool {
		return key == stream.KeyTTLs || strings.HasPrefix(key, stream.PrefixTTLs)
	})
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if a, b := got.kvs[key], want.kvs[key]; !bytes.Equal(a, b) {
			differ("%s is %q, want %q", key, a, b)
		}
	}
}

func seqs(msgs []storage.Message) []uint64 {
	list := make([]uint64, len(msgs))
	for i := range msgs {
		list[i] = msgs[i].Seq
	}
	return list
}
