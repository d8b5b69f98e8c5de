package jetstream

import (
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// watchedBacking is a store that records how many of the messages loaded from it are still in
// memory at the same time.
type watchedBacking struct {
	filestore.Backing
	mu     sync.Mutex
	loaded []weak.Pointer[byte]
	most   int
}

func (b *watchedBacking) Load(seq uint64) (storage.Message, error) {
	return b.watch(b.Backing.Load(seq))
}

func (b *watchedBacking) LoadLast(pattern string, upTo uint64) (storage.Message, error) {
	return b.watch(b.Backing.LoadLast(pattern, upTo))
}

func (b *watchedBacking) watch(m storage.Message, err error) (storage.Message, error) {
	if err != nil {
		return m, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	runtime.GC()
	n := 0
	for _, p := range b.loaded {
		if p.Value() != nil {
			n++
		}
	}
	b.most = max(b.most, n)
	m.Data = append(make([]byte, 0, 1024), m.Data...)
	b.loaded = append(b.loaded, weak.Make(&m.Data[0]))
	return m, err
}

// A request for the last messages of many subjects keeps only a few of them in memory at a time,
// because each may have the maximum size.
func TestMultiLastLoadsOneByOne(t *testing.T) {
	const subjects = 6
	watched := make(chan *watchedBacking, 1)
	n := startNode(t, t.TempDir(), func(o *Options) {
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			st, err := msgstore.Open(dir, o)
			b := &watchedBacking{Backing: st}
			watched <- b
			return b, err
		}
	})
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowDirect: true})
	for i := range 2 * subjects {
		publishN(t, js, fmt.Sprint("s.", i%subjects), 1)
	}
	b := <-watched
	for _, upTo := range []int{subjects + subjects/2, 2 * subjects} { // the last messages as of an earlier sequence, and as of now
		sub := must(nc.SubscribeSync(nats.NewInbox()))
		if err := nc.PublishRequest("$JS.API.DIRECT.GET.S", sub.Subject, fmt.Appendf(nil, `{"multi_last":["s.*"],"up_to_seq":%d}`, upTo)); err != nil {
			t.Fatal(err)
		}
		for i := range subjects {
			want := strconv.Itoa(upTo - subjects + 1 + i)
			if m := must(sub.NextMsg(time.Minute)); m.Header.Get("Nats-Sequence") != want {
				t.Fatalf("%v instead of message %s", m.Header, want)
			}
		}
		if m := must(sub.NextMsg(time.Minute)); m.Header.Get("Status") != "204" {
			t.Fatalf("%v at the end", m.Header)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.loaded) < 2*subjects || b.most > 2 {
		t.Errorf("up to %d of %d messages loaded were referenced at a time", b.most, len(b.loaded))
	}
}

// A request with no_hdr gets only the message's data.
func TestDirectGetWithoutHeaders(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, AllowDirect: true})
	m := nats.NewMsg("s")
	m.Header.Set("X", "y")
	m.Data = []byte("data")
	must(js.PublishMsg(t.Context(), m))
	for _, body := range []string{`{"seq":1,"no_hdr":true}`, `{"last_by_subj":"s","no_hdr":true}`, `{"seq":1,"batch":1,"no_hdr":true}`} {
		got := must(nc.Request("$JS.API.DIRECT.GET.S", []byte(body), testwait.Patience))
		if len(got.Header) > 0 || string(got.Data) != "data" {
			t.Errorf("%s: %q with %v", body, got.Data, got.Header)
		}
	}
	if got := must(nc.Request("$JS.API.DIRECT.GET.S", []byte(`{"multi_last":["s"],"no_hdr":true}`), testwait.Patience)); got.Header.Get("Nats-Subject") != "s" || got.Header.Get("X") != "y" {
		t.Errorf("of many subjects: %v", got.Header)
	}
}
