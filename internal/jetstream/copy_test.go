package jetstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/storage"
)

// fakeOrigin is an in-memory stream for mirrors and sources to read. It also implements
// origin.Provider. Each of its batches has two messages.
type fakeOrigin struct {
	mu        sync.Mutex
	identity  string
	msgs      []command.CopyMsg
	down      error
	keeps     bool          // it has limits retention
	changed   chan struct{} // closed at each change
	confirmed atomic.Uint64
	released  atomic.Int32
}

func newFakeOrigin() *fakeOrigin { return &fakeOrigin{identity: "first", changed: make(chan struct{})} }

// change calls fn under the lock, and waits until the mirrors and sources have reacted.
func (o *fakeOrigin) change(fn func()) {
	o.mu.Lock()
	fn()
	close(o.changed)
	o.changed = make(chan struct{})
	o.mu.Unlock()
	settleCopies()
}

// settleCopies gives mirrors and sources time to catch up. It waits longer than they pause before
// reconnecting.
func settleCopies() {
	time.Sleep(time.Second)
	synctest.Wait()
}

// add stores messages, each written as "subject data [header: value]...". Their timestamps are an
// hour in the past.
func (o *fakeOrigin) add(texts ...string) {
	o.change(func() {
		for _, text := range texts {
			f := strings.Fields(strings.ReplaceAll(text, ":", ""))
			m := command.CopyMsg{Seq: uint64(len(o.msgs) + 1), Time: time.Now().Add(-time.Hour).UnixNano(), Subject: f[0], Data: []byte(f[1])}
			if len(f) > 2 {
				m.Header = wire.AppendHeader(nil, f[2:]...)
			}
			o.msgs = append(o.msgs, m)
		}
	})
}

func (o *fakeOrigin) Open(_ context.Context, req *origin.Request) (origin.Feed, error) {
	return &fakeFeed{o: o, at: req.Position, filters: req.Source.Filters()}, nil
}

func (o *fakeOrigin) Release(context.Context, *origin.Request) { o.released.Add(1) }

type fakeFeed struct {
	o       *fakeOrigin
	at      command.CopyPosition
	filters []string
	began   bool
}

func (f *fakeFeed) Next(ctx context.Context) (*origin.Batch, error) {
	for {
		b, changed, err := f.read()
		if err != nil || len(b.Msgs) > 0 || !f.began {
			f.began = true
			return b, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (f *fakeFeed) read() (*origin.Batch, <-chan struct{}, error) {
	o := f.o
	o.mu.Lock()
	defer o.mu.Unlock()
	switch last := uint64(len(o.msgs)); {
	case o.down != nil:
		return nil, nil, o.down
	case f.at.Origin != "" && f.at.Origin != o.identity:
		return nil, nil, &origin.DivergedError{Resume: command.CopyPosition{Origin: o.identity}}
	case f.at.Through > last:
		return nil, nil, &origin.DivergedError{Resume: command.CopyPosition{Origin: o.identity, Through: last}}
	}
	b := &origin.Batch{Repeatable: o.keeps}
	for _, m := range o.msgs[f.at.Through:] {
		switch {
		case f.filters != nil && !slices.ContainsFunc(f.filters, func(p string) bool { return subject.Matches(p, m.Subject) }):
		case len(b.Msgs) < 2:
			b.Msgs, f.at = append(b.Msgs, m), command.CopyPosition{Origin: o.identity, Through: m.Seq}
		default:
			b.Pending++
		}
	}
	b.To = f.at
	return b, o.changed, nil
}

func (f *fakeFeed) Confirm(p command.CopyPosition) { f.o.confirmed.Store(p.Through) }
func (f *fakeFeed) Close()                         {}

// copyRig is a test server whose stream C mirrors or sources a fakeOrigin named O.
type copyRig struct {
	*node
	*fakeOrigin
	nc    *nats.Conn
	js    jetstream.JetStream
	cfg   jetstream.StreamConfig
	tweak []func(*Options)
}

func newCopyRig(t *testing.T, cfg jetstream.StreamConfig, tweak ...func(*Options)) *copyRig {
	cfg.Name = "C"
	r := &copyRig{fakeOrigin: newFakeOrigin(), cfg: cfg, tweak: tweak}
	r.start(t, t.TempDir())
	createStream(t, r.js, cfg)
	settleCopies()
	return r
}

func mirrorOfO() jetstream.StreamConfig {
	return jetstream.StreamConfig{Mirror: &jetstream.StreamSource{Name: "O"}}
}

func sourceOfO() jetstream.StreamConfig {
	return jetstream.StreamConfig{Sources: []*jetstream.StreamSource{{Name: "O"}}}
}

func (r *copyRig) start(t *testing.T, dir string) {
	r.node = startInProcess(t, dir, r.tweak...)
	r.e.SetLinkFeed(r.fakeOrigin)
	r.nc, r.js = r.connect()
	settleCopies()
}

func (r *copyRig) restart(clean bool, meanwhile ...func()) {
	r.end(clean)
	for _, fn := range meanwhile {
		fn()
	}
	r.start(r.t, r.dir)
}

func (r *copyRig) update(change func(*jetstream.StreamConfig)) {
	change(&r.cfg)
	must(r.js.UpdateStream(testContext(r.t), r.cfg))
	settleCopies()
}

func (r *copyRig) stream() *Stream { return must2(r.e.Stream("C")) }

// listing lists a stream's messages as "sequence=data".
func listing(s *Stream) string {
	var list []string
	if err := s.replica.Store.Range(1, func(m storage.Message) bool {
		list = append(list, fmt.Sprintf("%d=%s", m.Seq, m.Data))
		return true
	}); err != nil {
		return err.Error()
	}
	return strings.Join(list, " ")
}

func (r *copyRig) expect(want string) {
	r.t.Helper()
	if got := listing(r.stream()); got != want {
		r.t.Fatalf("the copy has %q, want %q", got, want)
	}
}

// expectError checks the error that stream C reports for its mirror or first source. A code of 0
// expects no error.
func (r *copyRig) expectError(code uint16, text string) {
	r.t.Helper()
	if e := r.stream().Copies()[0].Error; (e == nil) != (code == 0) || e != nil && (e.ErrCode != code || !strings.Contains(e.Description, text)) {
		r.t.Fatalf("the copy reports %v, want %d %q", e, code, text)
	}
}

func TestMirrorKeepsSequencesAndTimes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newCopyRig(t, jetstream.StreamConfig{MaxAge: time.Minute, Duplicates: time.Minute, Mirror: &jetstream.StreamSource{
			Name: "O", SubjectTransforms: []jetstream.SubjectTransformConfig{{Source: "a.*", Destination: "x.{{wildcard(1)}}"}, {Source: "b"}},
		}})
		r.add("z -", "a.1 one Nats-Msg-Id: i Nats-Expected-Stream: O Nats-Batch-Id: 7", "z -", "b two Nats-Msg-Id: i")
		r.expect("2=one 4=two")
		m := must(r.stream().replica.Store.Load(2))
		if m.Subject != "x.1" || m.Time != r.msgs[1].Time || string(m.Header) != "NATS/1.0\r\nNats-Msg-Id: i\r\n\r\n" {
			t.Fatalf("%s at %d with %q", m.Subject, m.Time, m.Header)
		}
		info := must(r.js.Stream(testContext(t), "C")).CachedInfo()
		if info.Mirror.Name != "O" || info.Mirror.Lag != 0 || info.Mirror.Active < 0 || len(info.Config.Subjects) != 0 {
			t.Fatalf("%+v", info)
		}

		time.Sleep(55 * time.Second) // the messages' timestamps are an hour old, but they age only from their arrival in the mirror
		r.expect("2=one 4=two")
		time.Sleep(10 * time.Second)
		r.restart(true)
		r.expect("")
		r.add("b three")
		r.expect("5=three")

		r.update(func(c *jetstream.StreamConfig) { c.Mirror, c.Subjects = nil, []string{"own"} })
		r.add("b four")
		must(r.js.Publish(testContext(t), "own", []byte("mine")))
		r.expect("5=three 6=mine")
		if r.released.Load() != 1 {
			t.Fatalf("the origin was released %d times", r.released.Load())
		}
	})
}

func TestSourceHeadersAndPosition(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := sourceOfO()
		cfg.Subjects, cfg.Duplicates, cfg.MaxMsgSize = []string{"own"}, time.Minute, 64
		r := newCopyRig(t, cfg)
		r.change(func() { r.keeps = true })
		must(r.js.Publish(testContext(t), "own", []byte("mine")))
		r.add("a one Nats-Stream-Source: P Nats-Msg-Id: i", "a again Nats-Msg-Id: i", "a "+strings.Repeat("x", 65), "b two Nats-Rollup: all")
		r.expect("1=mine 2=one 3=two")
		if m := must(r.stream().replica.Store.Load(2)); string(m.Header) != "NATS/1.0\r\nNats-Msg-Id: i\r\nNats-Stream-Source: O 1 > > a first\r\n\r\n" {
			t.Fatalf("%q", m.Header)
		}
		if p := r.stream().Copies()[0].Position; p.Through != 4 || p.Skipped != 2 || r.confirmed.Load() != 4 {
			t.Fatalf("%+v, confirmed %d", p, r.confirmed.Load())
		}

		if err := must(r.js.Stream(testContext(t), "C")).Purge(testContext(t)); err != nil {
			t.Fatal(err)
		}
		for _, clean := range []bool{false, true} {
			r.restart(clean)
			r.expect("")
		}
		r.update(func(c *jetstream.StreamConfig) { c.Sources = nil })
		r.add("a three")
		r.expect("")
		r.update(func(c *jetstream.StreamConfig) { c.Sources = sourceOfO().Sources })
		r.expect("4=three")
		r.update(func(c *jetstream.StreamConfig) { c.Sources[0].FilterSubject = "b" }) // with another filter it counts as a new source
		r.expect("4=three 5=two")
		if err := r.js.DeleteStream(testContext(t), "C"); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); r.released.Load() != 3 {
			t.Fatalf("the origin was released %d times", r.released.Load())
		}
	})
}

func TestCopyWaitsForRoom(t *testing.T) {
	runInBubble(t, "stream", func(t *testing.T) {
		cfg := sourceOfO()
		cfg.MaxMsgs, cfg.Discard, cfg.Storage = 3, jetstream.DiscardNew, jetstream.MemoryStorage
		r := newCopyRig(t, cfg)
		r.add("a 1", "a 2", "a 3", "a 4", "a 5")
		r.expect("1=1 2=2 3=3")
		r.expectError(10077, "maximum messages exceeded")
		if c := r.stream().Copies()[0]; c.Position.Through != 3 || r.confirmed.Load() != 2 {
			t.Fatalf("%+v, confirmed %d", c, r.confirmed.Load())
		}
		if err := must(r.js.Stream(testContext(t), "C")).Purge(testContext(t)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		r.expect("4=4 5=5")
		r.expectError(0, "")
	})
	runInBubble(t, "server", func(t *testing.T) {
		r := newCopyRig(t, mirrorOfO(), func(o *Options) { o.MaxStore = 1500 })
		large := strings.Repeat("x", 1000)
		r.add("a "+large, "a "+large)
		r.expect("1=" + large)
		r.expectError(10023, "")
		if err := must(r.js.Stream(testContext(t), "C")).Purge(testContext(t)); err != nil {
			t.Fatal(err)
		}
		settleCopies()
		r.expect("2=" + large)
	})
}

func TestCopyOfChangedOrigin(t *testing.T) {
	recreate := func(o *fakeOrigin) { o.identity, o.msgs = "second", nil }
	restore := func(o *fakeOrigin) { o.msgs = o.msgs[:1] }
	for _, c := range []struct {
		name   string
		cfg    jetstream.StreamConfig
		change func(*fakeOrigin)
		want   string
		stop   string
	}{
		{"mirror, recreated", mirrorOfO(), recreate, "1=1 2=2", "deleted and created again"},
		{"mirror, restored", mirrorOfO(), restore, "1=1 2=2", "restored to an older state"},
		{"source, recreated", sourceOfO(), recreate, "1=1 2=2 3=x 4=y 5=z", ""},
		{"source, restored", sourceOfO(), restore, "1=1 2=2 3=x 4=y 5=z", ""},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			r := newCopyRig(t, c.cfg)
			r.add("a 1", "a 2")
			r.change(func() { r.down = api.ErrStreamNotFound })
			r.expectError(10059, "")
			r.change(func() { r.down = nil; c.change(r.fakeOrigin) })
			r.add("a x", "a y", "a z")
			r.restart(false) // by now the restored origin has more messages than were copied, so its last sequence no longer reveals the restore
			r.expect(c.want)
			if c.stop != "" {
				r.expectError(10029, c.stop)
			} else {
				r.expectError(0, "")
			}
		})
	}
}

func TestMirrorDirect(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := mirrorOfO()
		cfg.MirrorDirect = true
		r := newCopyRig(t, cfg)
		r.add("a mirrored")
		expect := func(want string) {
			t.Helper()
			m, err := r.nc.RequestWithContext(testContext(t), "$JS.API.DIRECT.GET.O.a", nil)
			got := fmt.Sprint(err)
			if err == nil {
				got = string(m.Data)
			}
			if got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
		expect("mirrored")
		r.restart(true, func() { r.down = errors.New("unreachable") })
		r.expectError(10029, "unreachable")
		expect(nats.ErrNoResponders.Error()) // the mirror does not answer, because it cannot know how far behind it is
		r.change(func() { r.down = nil })
		createStream(t, r.js, jetstream.StreamConfig{Name: "O", Subjects: []string{"a"}, AllowDirect: true})
		must(r.js.Publish(testContext(t), "a", []byte("original")))
		expect("original")
	})
}

// A mirror or source confirms a batch to its origin stream only when the batch is on disk, even if
// the log is normally synced only at intervals.
func TestCopyConfirmsAfterSync(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newCopyRig(t, sourceOfO(), func(o *Options) { o.SyncInterval = time.Hour })
		r.add("a 1")
		if applied := r.stream().replica.Applied(); r.confirmed.Load() != 1 || r.e.order.Durable() < applied {
			t.Fatalf("confirmed %d; record %d is applied and %d durable", r.confirmed.Load(), applied, r.e.order.Durable())
		}
	})
}

// cuttingLog is a log that accepts a set number of Copy records (batches of a mirror or source),
// and refuses all later ones.
type cuttingLog struct {
	ordering.Log
	left atomic.Int32
}

func (l *cuttingLog) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	if command.KindOf(parts[0]) == command.KindCopy && l.left.Add(-1) < 0 {
		return errors.New("cut")
	}
	return l.Log.Propose(g, tag, parts...)
}

// copyThroughCuts repeatedly kills the server of a stream that has a source: after it has written
// one, two and three records of copied messages. It returns an error unless the stream ends up with
// each message exactly once.
func copyThroughCuts(t *testing.T) (err error) {
	bubble.Test(t, func(t *testing.T) {
		log := new(cuttingLog)
		r := newCopyRig(t, sourceOfO(), through(log, &log.Log))
		var texts, want []string
		for i := 1; i <= 14; i++ {
			texts, want = append(texts, fmt.Sprint("a ", i)), append(want, fmt.Sprintf("%d=%d", i, i))
		}
		r.add(texts...)
		for _, records := range []int32{1, 2, 3, 100} {
			r.restart(false, func() { log.left.Store(records) })
		}
		if got := listing(r.stream()); got != strings.Join(want, " ") {
			err = fmt.Errorf("the source has %s", got)
		}
	})
	return err
}

func TestCopyThroughCuts(t *testing.T) {
	if err := copyThroughCuts(t); err != nil {
		t.Fatal(err)
	}
}

func TestCopyAfterDamage(t *testing.T) {
	for _, c := range []struct {
		name   string
		cfg    jetstream.StreamConfig
		lost   string
		header bool
		want   string
	}{
		{"a mirror fetches the end of its log again", mirrorOfO(), "third", true, "1=first 2=second 3=third 4=fourth"},
		{"a mirror has a gap for a lost record", mirrorOfO(), "second", false, "1=first 3=third 4=fourth"},
		{"a source has a gap for a lost record", sourceOfO(), "second", false, "1=first 3=third 4=fourth"},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			r := newCopyRig(t, c.cfg)
			r.change(func() { r.keeps = true })
			for _, text := range []string{"a first", "a second", "a third"} {
				r.add(text)
			}
			createStream(t, r.js, jetstream.StreamConfig{Name: "LATER"})
			r.restart(false, func() { flip(t, r.dir, c.lost+"\x00\x00", c.header) })
			r.add("a fourth")
			r.expect(c.want)
			if gap := !strings.Contains(c.want, c.lost); gap != (len(r.stream().Lost(0)) > 0) {
				t.Fatalf("reported as lost: %v", r.stream().Lost(0))
			}
			r.restart(false)
			r.expect(c.want)
		})
	}
	runInBubble(t, "the position in the file", func(t *testing.T) {
		r := newCopyRig(t, sourceOfO())
		r.add("a 1", "a 2", "a 3")
		path := r.e.dir.StoreFile(r.stream().replica.Group)
		r.restart(true, func() {
			key := stream.PrefixOrigin + (&api.StreamSource{Name: "O"}).Key()
			b := must(os.ReadFile(path))
			for _, part := range bytes.SplitAfter(b, []byte(key))[1:] {
				part[6] ^= 1 // flip a bit in the saved value, which follows its key in the file
			}
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
		})
		r.add("a 4")
		r.expect("1=1 2=2 3=3 4=4")
		if d := r.e.Damage(); d.Repairs != 1 || d.Positions != 1 {
			t.Fatalf("%+v", d)
		}
	})
}

// The position up to which a stream has copied its source reaches followers both in Raft entries
// and in snapshots. So each new leader continues from that position.
func TestReplicatedCopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, o := newTrio(t, api.StreamConfig{Sources: []*api.StreamSource{{Name: "O"}}}), newFakeOrigin()
		a, b, c := g.peers[0], g.peers[1], g.peers[2]
		for _, p := range g.peers {
			p.e.SetLinkFeed(o)
		}
		a.attach(must(a.e.CreateReplica(g.spec)))
		b.attach(must(b.e.CreateReplica(g.spec)))
		g.elect(a)
		o.add("a 1", "a 2", "a 3")
		g.isolateLeader()
		o.add("a 4") // the isolated leader proposes this message, but cannot commit it
		if o.confirmed.Load() != 3 {
			t.Fatalf("confirmed %d without a majority", o.confirmed.Load())
		}
		g.elect(b)
		settleCopies()
		c.join()
		g.elect(c)
		o.add("a 5")
		g.expectEqual(5)
		if got := listing(a.r.Stream()); got != "1=1 2=2 3=3 4=4 5=5" || o.released.Load() != 0 {
			t.Fatalf("%s; released %d times", got, o.released.Load())
		}
		c.check(c.r.Remove())
		if synctest.Wait(); o.released.Load() != 0 {
			t.Fatal("the removal of one replica has released the origin")
		}
	})
}
