package jetstream

import (
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/spill"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// When the process cannot open any more files, the engine closes the files of other streams, so
// that no request fails.
func TestFewFiles(t *testing.T) {
	const streams, most = 12, 4
	ctx := testContext(t)
	var limited atomic.Bool
	var n *node
	n = startNode(t, t.TempDir(), func(o *Options) {
		o.IdleClose = time.Hour
		o.openStore = func(dir string, so msgstore.Options) (filestore.Backing, error) {
			if limited.Load() && n.e.files.Open() >= most {
				return nil, fmt.Errorf("open message store: %w", &fs.PathError{Op: "open", Path: dir, Err: syscall.EMFILE})
			}
			return msgstore.Open(dir, so)
		}
	})
	_, js := n.connect()
	subject := func(i int) string { return fmt.Sprintf("s.%d", i) }
	for i := range streams {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprintf("S%d", i), Subjects: []string{subject(i)}})
		must(js.Publish(ctx, subject(i), nil))
	}
	limited.Store(true)
	n.e.space.FewFiles.Store(true)
	n.e.files.Wake()
	testwait.Until(t, "files are closed", func() bool { return n.e.files.Open() <= streams/2 })
	for range 3 {
		for i := range streams {
			must(js.Publish(ctx, subject(i), nil))
		}
	}
	for i := range streams {
		if info := must(must(js.Stream(ctx, fmt.Sprintf("S%d", i))).Info(ctx)); info.State.Msgs != 4 {
			t.Errorf("stream %d has %d messages, want 4", i, info.State.Msgs)
		}
	}
	createStream(t, js, jetstream.StreamConfig{Name: "MORE", Subjects: []string{"more"}})
}

// A request fails if its stream's file cannot be opened. The failure must neither make the stream
// look empty nor stop the engine.
func TestRequestsNeedTheFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var scarce atomic.Bool
		n := startInProcess(t, t.TempDir(), withoutRoomToOpen(&scarce))
		nc, js := n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowDirect: true})
		for _, subject := range []string{"s.a", "s.b", "s.a"} {
			must(js.Publish(testContext(t), subject, nil))
		}
		s := must2(n.e.Stream("S"))
		const lastOfEach = `"deliver_policy":"last_per_subject","filter_subject":"s.*"`
		for _, req := range [][2]string{
			{apiPrefix + "CONSUMER.CREATE.S", `{"stream_name":"S","config":{"mem_storage":true,` + lastOfEach + `}}`},
			{apiPrefix + "CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"durable_name":"C",` + lastOfEach + `}}`},
			{apiPrefix + "STREAM.INFO.S", `{"subjects_filter":">"}`},
			{apiPrefix + "DIRECT.GET.S", `{"multi_last":["s.*"]}`},
			{apiPrefix + "STREAM.PURGE.S", `{"filter":"s.a","keep":1}`},
			{"s.a", "a message"},
		} {
			closeFile(t, s)
			scarce.Store(true)
			m, err := nc.Request(req[0], []byte(req[1]), testwait.Patience)
			scarce.Store(false)
			if err != nil || n.e.life.Failed() {
				t.Fatalf("%s: %v; the engine: %v", req[0], err, n.e.life.Err())
			}
			if m.Header.Get("Status") != "500" && !strings.Contains(string(m.Data), `"error"`) {
				t.Errorf("%s is answered with %v %s", req[0], m.Header, m.Data)
			}
		}
		if ack := must(js.Publish(testContext(t), "s.a", nil)); ack.Sequence != 4 || s.State().Msgs != 4 || s.NumConsumers() != 0 {
			t.Errorf("a refused request has had an effect: %+v, %d consumers", s.State(), s.NumConsumers())
		}
	})
}

// unopenedPurge is a store whose Purge fails as if it could not open a file, while the flag scarce
// is set.
type unopenedPurge struct {
	*msgstore.Store
	scarce *atomic.Bool
	lack   error
}

func (s unopenedPurge) Purge(pattern string, upto, keep uint64) (uint64, error) {
	if s.scarce.Load() {
		return 0, s.lack
	}
	return s.Store.Purge(pattern, upto, keep)
}

// unopenedParking is a file system that cannot open spill files, which hold an offline stream's log
// records, while the flag scarce is set.
type unopenedParking struct {
	vfs.FS
	scarce *atomic.Bool
	lack   error
}

func (f unopenedParking) Open(name string, create bool) (vfs.File, error) {
	if f.scarce.Load() && strings.Contains(name, spill.FileName) {
		return nil, f.lack
	}
	return f.FS.Open(name, create)
}

// Messages expire without a client request, which would open the stream's file in advance. If the
// file cannot be opened when the expiry is applied, the stream goes offline and waits, and the
// other streams continue.
func TestExpiryWaitsForFile(t *testing.T) {
	for _, lack := range []error{syscall.EMFILE, syscall.ENOSPC, syscall.ENOMEM} {
		t.Run(lack.Error(), func(t *testing.T) { expireDespite(t, lack) })
	}
}

func expireDespite(t *testing.T, lack error) {
	bubble.Test(t, func(t *testing.T) {
		var scarce atomic.Bool
		n := startInProcess(t, t.TempDir(), func(o *Options) {
			o.FS = unopenedParking{vfs.OS, &scarce, lack}
			o.IdleClose = time.Hour // files must not close by themselves: retrying a failed open under the stream's lock would stop synctest's fake clock
			o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
				if scarce.Load() {
					return nil, lack
				}
				s, err := msgstore.Open(dir, o)
				return unopenedPurge{s, &scarce, lack}, err
			}
		})
		_, js := n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxAge: 5 * time.Minute})
		createStream(t, js, jetstream.StreamConfig{Name: "O", Subjects: []string{"o"}, Storage: jetstream.MemoryStorage})
		must(js.Publish(testContext(t), "s", nil))
		time.Sleep(4 * time.Minute)
		must(js.Publish(testContext(t), "s", nil))
		scarce.Store(true)
		if time.Sleep(2 * time.Minute); n.e.life.Failed() {
			t.Fatal(n.e.life.Err())
		}
		must(js.Publish(testContext(t), "o", nil))
		scarce.Store(false)
		time.Sleep(time.Minute)
		if s, ok := n.e.Stream("S"); !ok || s.State().Msgs != 1 || s.State().Last != 2 || n.e.repairs.Repairs.Load() != 0 {
			t.Fatalf("the stream is not back as it was: %+v", n.e.Damage())
		}
	})
}
