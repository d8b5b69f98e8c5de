package natsformat

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/klauspost/compress/s2"
)

// versions names the fixtures. `go run ./cmd/natsfixtures` in test/interop makes them, and describes them.
var versions = []string{"2.10.27", "2.12.15", "2.15.2"}

const orders = "stopped/jetstream/A/streams/ORDERS"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func fixture(version string) fstest.MapFS {
	z := must(zip.OpenReader("testdata/" + version + ".zip"))
	defer z.Close()
	files := fstest.MapFS{}
	for _, f := range z.File {
		if !f.Mode().IsDir() {
			files[f.Name] = &fstest.MapFile{Data: must(fs.ReadFile(z, f.Name))}
		}
	}
	return files
}

// reported is what nats-server said about a stream.
type reported struct {
	Created   time.Time
	State     State
	Messages  map[uint64]uint32
	Consumers map[string]struct {
		Delivered   Position `json:"delivered"`
		AckFloor    Position `json:"ack_floor"`
		Pending     int      `json:"num_ack_pending"`
		Redelivered int      `json:"num_redelivered"`
	}
}

func reports(files fstest.MapFS) (want map[string]reported) {
	if err := json.Unmarshal(files["want.json"].Data, &want); err != nil {
		panic(err)
	}
	return want
}

type content struct {
	Stream
	messages  []Message
	Consumers []Consumer
}

func readAll(r Reader, err error) (c content, _ error) {
	for err == nil {
		var m *Message
		if m, err = r.Next(); err == nil {
			c.messages = append(c.messages, Message{m.Sequence, m.Time, m.Subject, append([]byte{}, m.Header...), append([]byte{}, m.Data...)})
		}
	}
	if err != io.EOF { //nolint:errorlint // an error that wraps io.EOF must not pass for the end
		return c, err
	}
	c.Stream = r.Stream()
	for consumer, err := range r.Consumers(Whole) {
		if err != nil {
			return c, err
		}
		c.Consumers = append(c.Consumers, *consumer)
	}
	return c, nil
}

func (c content) sums() map[uint64]uint32 {
	sums := map[uint64]uint32{}
	for _, m := range c.messages {
		sums[m.Sequence] = crc32.ChecksumIEEE(fmt.Appendf(nil, "%d %s %s %s", m.Time, m.Subject, m.Header, m.Data))
	}
	return sums
}

func (c content) sequences() []uint64 { return slices.Sorted(maps.Keys(c.sums())) }

func (c content) snapshot() []byte {
	var buf bytes.Buffer
	w := must(NewSnapshotWriter(&buf, c.State, c.Consumers))
	for _, m := range c.messages {
		must(0, w.Write(&m))
	}
	must(0, w.Close())
	return buf.Bytes()
}

// memoryRoom keeps its files in memory, and counts the turns.
type memoryRoom struct {
	full        bool
	short, long int
	subjects    int
	approved    uint64 // bytes
}

type memoryScratch struct {
	bytes.Buffer
	full bool
}

var errFull = errors.New("full")

func (r *memoryRoom) Scratch() (Scratch, error)   { return &memoryScratch{full: r.full}, nil }
func (r *memoryRoom) ShortTurn() error            { r.short++; return nil }
func (r *memoryRoom) CheckSubject(*Message) error { r.subjects++; return nil }
func (r *memoryRoom) Approve(c Contents) error    { r.approved = c.Stream().State.Bytes; return nil }
func (r *memoryRoom) Crowded() bool               { return false }
func (r *memoryRoom) EndShortTurn()               {}
func (r *memoryRoom) LongTurn() error             { r.long = 1; return nil }

func (s *memoryScratch) Close() error { return nil }

func (s *memoryScratch) Write(p []byte) (int, error) {
	if s.full {
		return 0, errFull
	}
	return s.Buffer.Write(p)
}

func (s *memoryScratch) ReadAt(p []byte, at int64) (int, error) {
	return bytes.NewReader(s.Bytes()).ReadAt(p, at)
}

func readSnapshot(data []byte) (content, error) {
	return readAll(NewSnapshotReader(bytes.NewReader(data), &memoryRoom{}))
}

func inflate(data []byte) []byte { return must(io.ReadAll(s2.NewReader(bytes.NewReader(data)))) }

func deflate(data []byte) []byte {
	var buf bytes.Buffer
	w := s2.NewWriter(&buf, s2.WriterConcurrency(1), s2.WriterBlockSize(64<<10))
	must(w.Write(data))
	must(0, w.Close())
	return buf.Bytes()
}

func compare(t *testing.T, what string, got content, want reported) {
	t.Helper()
	if !maps.Equal(got.sums(), want.Messages) {
		t.Errorf("%s has messages %v, want %v with the same content", what, got.sequences(), slices.Sorted(maps.Keys(want.Messages)))
	}
	if g, w := got.State, want.State; g.Messages != w.Messages || g.Bytes != w.Bytes || g.FirstSeq != w.FirstSeq || g.LastSeq != w.LastSeq {
		t.Errorf("%s has state %+v, want %+v", what, g, w)
	}
	if len(got.Consumers) != len(want.Consumers) {
		t.Errorf("%s has %d consumers, want %d", what, len(got.Consumers), len(want.Consumers))
	}
	for _, c := range got.Consumers {
		g, w := c.State, want.Consumers[c.Name]
		// For a consumer without deliveries, nats-server reports a position that it does not store.
		if g.Delivered.Consumer != w.Delivered.Consumer || g.Delivered.Consumer > 0 && (g.Delivered != w.Delivered || g.AckFloor != w.AckFloor) ||
			len(g.Pending) != w.Pending || len(g.Redelivered) != w.Redelivered || !bytes.Contains(c.Config, []byte(`"durable_name":"`+c.Name+`"`)) {
			t.Errorf("%s: consumer %s has %+v and %s, want %+v", what, c.Name, g, c.Config, w)
		}
		if c.Name != "worker" {
			continue
		}
		if seqs := slices.Sorted(maps.Keys(g.Pending)); !slices.Equal(seqs, []uint64{10, 12, 15, 16, 17, 18, 20}) || g.Redelivered[12] != 1 {
			t.Errorf("%s: pending %v, redelivered %v", what, seqs, g.Redelivered)
		}
		if p := g.Pending[10]; p.Sequence != 3 || timeOf(p.Timestamp).Sub(want.Created).Abs() > time.Hour {
			t.Errorf("%s: message 10 is pending as %+v", what, p)
		}
	}
}

func TestRealStoresAndSnapshotsArriveWhole(t *testing.T) {
	for _, version := range versions {
		files := fixture(version)
		want := reports(files)
		streams := must(ListStreams(must(fs.Sub(files, "stopped/jetstream"))))
		if len(streams) != len(want) || len(want) < 12 {
			t.Fatalf("%s: listed %v, want %d streams", version, streams, len(want))
		}
		for _, at := range streams {
			key := at.Account + "/" + path.Base(at.Dir)
			what := version + " " + key
			stopped := must(readAll(OpenStream(files, "stopped/jetstream/"+at.Dir)))
			compare(t, what+" stopped", stopped, want[key])
			if !stopped.Created.Equal(want[key].Created) || bytes.Contains(stopped.Config, []byte("Created")) {
				t.Errorf("%s was created at %v with %s, want %v", what, stopped.Created, stopped.Config, want[key].Created)
			}
			compare(t, what+" snapshot", must(readSnapshot(files["snapshots/"+key].Data)), want[key])
			compare(t, what+" rewritten", must(readSnapshot(stopped.snapshot())), want[key])

			killed := must(readAll(OpenStream(files, "killed/jetstream/"+at.Dir)))
			// No file records what a limit has removed since the index was written, or what 2.10 has purged.
			back := map[string]int{"A/NEWEST": 2, "A/KV_settings": 1}
			if version == "2.10.27" {
				back["A/ORDERS"], back["A/PACKED"] = 4, 4
			}
			if extra := back[key]; extra > 0 {
				if len(killed.messages) != len(stopped.messages)+extra || killed.State.LastSeq != stopped.State.LastSeq {
					t.Errorf("%s killed has %v, want %d more than %v", what, killed.sequences(), extra, stopped.sequences())
				}
				continue
			}
			compare(t, what+" killed", killed, want[key])
		}
	}
}

func TestTombstonesNeedNoMoreThanTheirWindow(t *testing.T) {
	files := fixture("2.15.2")
	delete(files, orders+"/msgs/index.db")
	want := must(readAll(OpenStream(files, orders)))
	for window := 1; window < 5; window++ {
		r := must(OpenStream(files, orders))
		r.tombstones.window = window
		if got := must(readAll(r, nil)); !slices.Equal(got.sequences(), want.sequences()) {
			t.Errorf("a window of %d gives %v, want %v", window, got.sequences(), want.sequences())
		}
	}
	if got := want.sequences(); slices.Contains(got, 21) || slices.Contains(got, 110) || !slices.Contains(got, 22) || want.State.LastSeq != 110 {
		t.Errorf("without an index the stream has %v, and ends at %d", got, want.State.LastSeq)
	}
}

func TestDamagedDirectoryNamesTheFile(t *testing.T) {
	flip := func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	cut := func(b []byte) []byte { return b[:len(b)-3] }
	firstRecord := func(b []byte) []byte { return b[:le.Uint32(b)&^hasHeader] }
	remove := func([]byte) []byte { return nil }
	const packed = "stopped/jetstream/A/streams/PACKED"
	for _, version := range versions {
		intact := fixture(version)
		for _, c := range []struct {
			dir, file string
			damage    func([]byte) []byte
		}{
			{orders, "meta.inf", flip},
			{orders, "meta.inf", func([]byte) []byte { return make([]byte, maxConfig+1) }},
			{orders, "meta.sum", remove},
			{orders, "meta.key", func([]byte) []byte { return []byte("key") }},
			{orders, "msgs/index.db", flip},
			{orders, "msgs/2.blk", flip},
			{orders, "msgs/2.blk", cut},
			{orders, "msgs/2.blk", remove},
			{orders, "msgs/2.blk", firstRecord},
			{orders, "msgs/4.blk", cut},
			{orders, "msgs/4.blk", remove},
			{orders, "msgs/4.blk", firstRecord},
			{packed, "msgs/2.blk", flip},
			{packed, "msgs/2.blk", cut},
			{orders, "obs/worker/meta.inf", flip},
			{orders, "obs/worker/o.dat", cut},
		} {
			files, name := maps.Clone(intact), c.dir+"/"+c.file
			var data []byte
			if f := files[name]; f != nil {
				data = slices.Clone(f.Data)
			}
			if files[name] = (&fstest.MapFile{Data: c.damage(data)}); files[name].Data == nil {
				delete(files, name)
			}
			_, err := readAll(OpenStream(files, c.dir))
			if e, ok := errors.AsType[*Error](err); !ok || e.File != name || errors.Is(err, ErrEncrypted) != (c.file == keyFile) {
				t.Errorf("%s: damage to %s gives: %v", version, name, err)
			}
		}
	}
}

// tarOf returns a snapshot of version 1 with the given names and contents.
func tarOf(entries ...string) []byte {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for e := range slices.Chunk(entries, 2) {
		must(0, w.WriteHeader(&tar.Header{Name: e[0], Size: int64(len(e[1]))}))
		must(w.Write([]byte(e[1])))
	}
	must(0, w.Close())
	return deflate(buf.Bytes())
}

// entriesOf returns files of a stream's directory as arguments for tarOf.
func entriesOf(files fstest.MapFS, dir string, names ...string) (entries []string) {
	for _, name := range names {
		entries = append(entries, name, string(files[dir+"/"+name].Data))
	}
	return entries
}

// A busy server writes the index and the consumers of a snapshot after it has stored more messages.
func TestSnapshotWithLateIndex(t *testing.T) {
	files := fixture("2.12.15")
	const bucket = "stopped/jetstream/A/streams/KV_settings"
	entries := entriesOf(files, bucket, metaFile, sumFile, "msgs/1.blk", "msgs/index.db")
	whole := must(readSnapshot(tarOf(entries...)))
	newest := whole.messages[len(whole.messages)-1]
	entries[5] = entries[5][:len(entries[5])-int(newest.Size())]
	got := must(readSnapshot(tarOf(entries...)))
	values := 0
	for _, m := range got.messages {
		if m.Subject == newest.Subject {
			values++
		}
	}
	if values < 2 || got.State.LastSeq != newest.Sequence || slices.Contains(got.sequences(), newest.Sequence) {
		t.Errorf("the key has %d values, want its history of 2; the stream has %v and ends at %d", values, got.sequences(), got.State.LastSeq)
	}

	c := []Consumer{{State: ConsumerState{
		Delivered: Position{9, 9}, AckFloor: Position{1, 1},
		Pending: map[uint64]Pending{5: {}, 6: {}}, Redelivered: map[uint64]uint64{6: 1},
	}}}
	c[0].State.fit(5)
	if s := c[0].State; s.Delivered != (Position{9, 5}) || len(s.Pending) != 1 || len(s.Redelivered) != 0 {
		t.Errorf("a consumer ahead of the stream has %+v", s)
	}
}

func TestTruncatedSnapshotIsRefused(t *testing.T) {
	for _, version := range []string{"2.10.27", "2.15.2"} {
		whole := fixture(version)["snapshots/A/JOBS"].Data
		plain := inflate(whole)
		cuts := [][]byte{whole[:len(whole)/2], whole[:len(whole)-1], deflate(plain[:len(plain)-1]), deflate(plain[:len(plain)-5]), deflate(append(slices.Clone(plain), 1))}
		for n := 0; n < len(plain); n += 512 { // the places at which an entry of a tar file can end
			cuts = append(cuts, deflate(plain[:n]))
		}
		for i, data := range cuts {
			if _, err := readSnapshot(data); err == nil || errors.Is(err, io.EOF) {
				t.Errorf("%s: cut %d gives: %v", version, i, err)
			}
		}
	}
}

func TestExtraDataIsCheckedAndSkipped(t *testing.T) {
	write := func(extra []byte) []byte {
		var buf bytes.Buffer
		w := must(NewSnapshotWriter(&buf, State{}, nil))
		must(0, w.WriteExtra(ExtraState, extra))
		must(0, w.Close())
		return buf.Bytes()
	}
	want := bytes.Repeat([]byte("extra"), extraBlockSize/4)
	data := write(want)
	if got := must(io.ReadAll(new(must(readSnapshot(data))).Extra(ExtraState))); !bytes.Equal(got, want) {
		t.Errorf("read %d bytes of extra data, want %d", len(got), len(want))
	}
	if !bytes.Equal(inflate(data), inflate(write(nil))) {
		t.Error("another reader sees the extra data")
	}
	if _, err := readSnapshot(data[:len(data)-1000]); err == nil {
		t.Error("truncated extra data is accepted")
	}
	data[len(data)/2]++
	if _, err := readSnapshot(data); !errors.Is(err, errChecksum) {
		t.Errorf("damaged extra data gives %v", err)
	}
}

func TestForeignSnapshotIsRefusedInLittleMemory(t *testing.T) {
	files := fixture("2.15.2")
	afterMeta := func(more ...string) []byte {
		return tarOf(append(entriesOf(files, orders, metaFile, sumFile), more...)...)
	}
	entry := func(name string, seq, size uint64, data string) string {
		b := binary.AppendUvarint([]byte{byte(len(name)), 0}, seq)
		return string(binary.AppendUvarint(append(b, 0), size)) + name + data
	}
	archive := func(state string, entries ...string) []byte {
		return deflate([]byte(archiveMagic + entry(stateEntry, 0, uint64(len(state)), state) + strings.Join(entries, "")))
	}
	for _, c := range []struct {
		data []byte
		want string
	}{
		{nil, "not a stream snapshot"},
		{[]byte("some text that is long enough"), "not a stream snapshot"},
		{deflate(make([]byte, 4096)), "not a stream snapshot"},
		{tarOf("README", "text"), "not a stream snapshot"},
		{afterMeta("../../outside", "text"), `"../../outside": a snapshot has no such file`},
		{afterMeta("errors.txt", "disk failed"), "disk failed"},
		{afterMeta("msgs/1.blk", strings.Repeat("\x00", 100)), `"msgs/1.blk": the record at byte 0: the length 0`},
		{afterMeta("msgs/1.blk", "\x00\x00\x00\x02"+strings.Repeat("\x00", 100)), "ends too early"},
		{afterMeta("msgs/1.blk", "", "msgs/1.blk", ""), "exists twice"},
		{afterMeta(entriesOf(files, orders, "obs/worker/meta.inf", "obs/worker/meta.sum")...), `"obs/worker/o.dat": the snapshot lacks`},
		{afterMeta(append(entriesOf(files, orders, "obs/worker/meta.inf", "obs/worker/meta.sum"), "obs/worker/o.dat", "\x16\x02\x00\x00\x00\x00\xff\xff\xff\xff\x0f")...), "more than 256 MiB"},
		{archive(`{"first_seq":9,"last_seq":3}`), "impossible"},
		{archive(`{"consumer_count":1000000000}`), "more than 256 MiB"},
		{archive(`{"consumer_count":1000}`), "ends too early"},
		{archive(`{"consumer_count":1}`, entry("consumers/../x", 0, 24, `{"config":{},"state":{}}`), "\x00\x00\x00\x00\x00"), "name is invalid"},
		{archive(`{"consumer_count":1}`, entry("consumers/x", 0, 1<<63, "")), "the limit is"},
		{archive(`{}`, entry("a", 1, 1<<40, "")), "more than 64 MiB"},
		{archive(`{}`, entry("a", 1, maxMessage, "")), "ends too early"},
		{archive(`{}`, entry("a", 2, 0, ""), entry("a", 2, 0, "")), "out of order"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := readSnapshot(c.data)
		runtime.ReadMemStats(&after)
		if _, ok := errors.AsType[*Error](err); !ok || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 8<<20 {
			t.Errorf("%q took %d bytes", c.want, used)
		}
	}
}

func TestScratchErrorReachesTheCaller(t *testing.T) {
	data := tarOf(append(entriesOf(fixture("2.10.27"), orders, metaFile, sumFile), "msgs/index.db", strings.Repeat("x", 2*smallPart))...)
	if _, err := NewSnapshotReader(bytes.NewReader(data), &memoryRoom{full: true}); !errors.Is(err, errFull) {
		t.Errorf("got %v", err)
	}
}

func TestLargePartsTakeTurns(t *testing.T) {
	messages := func(sizes ...int) (c content) {
		for i, size := range sizes {
			c.messages = append(c.messages, Message{Sequence: uint64(i + 1), Time: 1, Subject: "a", Header: []byte{}, Data: bytes.Repeat([]byte{byte(i)}, size)})
		}
		return c
	}
	busy := content{Consumers: []Consumer{{Name: "c", Config: fmt.Appendf(nil, `{"description":"%0*d"}`, smallPart, 0)}}}
	for name, c := range map[string]struct {
		content
		want memoryRoom
	}{
		"small":    {messages(1, 1<<20), memoryRoom{}},
		"medium":   {messages(2<<20, 1, 2<<20), memoryRoom{short: 2}},
		"large":    {messages(1, MediumMessage, 1, 2<<20), memoryRoom{long: 1, subjects: 3, approved: 4*31 + 2 + MediumMessage + 2<<20}},
		"consumer": {busy, memoryRoom{long: 1}},
	} {
		data, room := c.snapshot(), memoryRoom{}
		got := must(readAll(NewSnapshotReader(bytes.NewReader(data), &room)))
		if room != c.want || !reflect.DeepEqual(got.messages, c.messages) || len(got.Consumers) != len(c.Consumers) {
			t.Errorf("%s: read %d messages and %d consumers with %+v", name, len(got.messages), len(got.Consumers), room)
		}
		room = memoryRoom{}
		if _, err := readAll(NewSnapshotReader(bytes.NewReader(data[:len(data)-1]), &room)); err == nil || room.long > 0 {
			t.Errorf("%s: a truncated snapshot gives %v with %+v", name, err, room)
		}
	}
}

func TestLargeRecordIsApprovedFirst(t *testing.T) {
	record := func(seq uint64, size int) string {
		b := le.AppendUint64(le.AppendUint64(le.AppendUint32(nil, uint32(recordHead+1+size+checksumSize)), seq), 1)
		return string(withChecksums("msgs/1.blk", append(append(b, 1, 0, 'a'), make([]byte, size+checksumSize)...)))
	}
	entries := entriesOf(fixture("2.15.2"), "stopped/jetstream/A/streams/JOBS", metaFile, sumFile)
	room := memoryRoom{}
	r := must(NewSnapshotReader(bytes.NewReader(tarOf(append(entries, "msgs/1.blk", record(1, MediumMessage)+record(2, 1))...)), &room))
	if want := (memoryRoom{long: 1, subjects: 2, approved: 2*31 + MediumMessage + 1}); room != want {
		t.Errorf("before the first message the room has %+v, want %+v", room, want)
	}
	if got := must(readAll(r, nil)); len(got.messages) != 2 || len(got.messages[0].Data) != MediumMessage {
		t.Errorf("read the messages %v", got.sequences())
	}
}

func TestConsumerBeyondTheLimitsIsNeitherReadNorWritten(t *testing.T) {
	for doc, want := range map[string]string{
		`{"config":{},"state":{"pending":{` + strings.Repeat(`"1":{},`, 16) + `"1":{}}}}`: "more than 256 MiB",
		`{"config":{},` + strings.Repeat(" ", 1<<20) + `"state":{}}`:                      errDocument.Error(),
		`{"config":{},"state":{"redelivered":{"` + strings.Repeat("0", 1<<20) + `1":1}}}`: errDocument.Error(),
		`{"config":{},"state":{}}{}`:           errDocument.Error(),
		`{"config":{},"state":{"pending":[]}}`: errDocument.Error(),
		`{"config":{}}`:                        errNoConsumer.Error(),
	} {
		budget := consumerBudget{used: maxConsumers - 1024}
		if _, err := budget.parseArchived("c", strings.NewReader(doc)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("reading %.50s gives %v", doc, err)
		}
	}
	large := []Consumer{{Name: "c", Config: fmt.Appendf(nil, `{"description":"%s"}`, strings.Repeat("x", maxConfig))}}
	if _, err := NewSnapshotWriter(io.Discard, State{}, large); err == nil || !strings.Contains(err.Error(), "could not be restored") {
		t.Errorf("writing gives %v", err)
	}
}

// FuzzReaders reads data as one of the formats. It computes the checksums, so that mutations reach the code behind them.
func FuzzReaders(f *testing.F) {
	const dir = "stopped/jetstream/A/streams/JOBS"
	names := []string{"snapshot", "msgs/1.blk", "msgs/index.db", "obs/runner/o.dat", metaFile}
	var intact fstest.MapFS
	for _, version := range versions {
		intact = fixture(version)
		f.Add(uint8(0), inflate(intact["snapshots/A/KV_settings"].Data))
		f.Add(uint8(0), inflate(intact["snapshots/A/JOBS"].Data))
		for i, name := range names[1:] {
			f.Add(uint8(i+1), intact[dir+"/"+name].Data)
		}
	}
	f.Add(uint8(1), intact["stopped/jetstream/A/streams/PACKED/msgs/1.blk"].Data)
	maps.DeleteFunc(intact, func(name string, _ *fstest.MapFile) bool { return !strings.HasPrefix(name, dir) })

	f.Fuzz(func(t *testing.T, kind uint8, data []byte) {
		var got content
		var err error
		if name := names[int(kind)%len(names)]; name == "snapshot" {
			got, err = readSnapshot(deflate(data))
		} else {
			files := maps.Clone(intact)
			files[dir+"/"+name] = &fstest.MapFile{Data: withChecksums(name, slices.Clone(data))}
			got, err = readAll(OpenStream(files, dir))
		}
		if err != nil {
			if _, ok := errors.AsType[*Error](err); !ok || errors.Is(err, io.EOF) {
				t.Fatalf("the error is %#v", err)
			}
			return
		}
		again, err := readSnapshot(got.snapshot())
		if err != nil || !reflect.DeepEqual(again.messages, got.messages) || len(again.Consumers) != len(got.Consumers) ||
			again.State.LastSeq != got.State.LastSeq || got.State.Messages != uint64(len(got.messages)) {
			t.Fatalf("read %+v, but its snapshot gives %+v: %v", got.State, again.State, err)
		}
	})
}

// withChecksums corrects the checksums in a file of the stream JOBS.
func withChecksums(name string, data []byte) []byte {
	if end := len(data) - checksumSize; name == "msgs/index.db" && end >= 0 {
		sum := newChecksum("JOBS")
		sum.Write(data[:end])
		le.PutUint64(data[end:], sum.Sum64())
	}
	for rest := data; name == "msgs/1.blk" && len(rest) >= recordHead; {
		end, subjectEnd := int(le.Uint32(rest)&^hasHeader)-checksumSize, recordHead+int(le.Uint16(rest[20:]))
		contentAt := subjectEnd + 4*int(le.Uint32(rest)>>31)
		if end < contentAt || end > len(rest)-checksumSize {
			break
		}
		sum := newChecksum("JOBS-1")
		sum.Write(slices.Concat(rest[4:20], rest[recordHead:subjectEnd], rest[contentAt:end]))
		le.PutUint64(rest[end:], sum.Sum64())
		rest = rest[end+checksumSize:]
	}
	return data
}

func TestStoreHasPositionsAndDueTimes(t *testing.T) {
	const dir = "stopped/jetstream/A/streams/SOURCED"
	files := fixture("2.15.2")
	table := le.AppendUint64(le.AppendUint64([]byte{1}, 1), 7)
	table = append(binary.AppendVarint(append(table, "\x01\x00s"...), 99), 3)
	files[dir+"/msgs/"+schedulesFile] = &fstest.MapFile{Data: table}
	got := must(readAll(OpenStream(files, dir)))
	if at := got.Sources["EVENTS > >"]; at.Sequence != 6 || len(at.Identity) != 8 || got.SourcesFrom != 7 || !got.Current {
		t.Errorf("the sources are %+v, from %d", got.Sources, got.SourcesFrom)
	}
	if !slices.Equal(got.Schedules, []Schedule{{3, 99}}) || got.SchedulesFrom != 7 {
		t.Errorf("the schedules are %+v, from %d", got.Schedules, got.SchedulesFrom)
	}
	for n := range table {
		files[dir+"/msgs/"+schedulesFile].Data = table[:n]
		if _, err := OpenStream(files, dir); err == nil || !strings.Contains(err.Error(), schedulesFile) {
			t.Errorf("a file of %d bytes gives %v", n, err)
		}
	}
}
