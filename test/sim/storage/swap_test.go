package storage

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/origin"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
	"petiole/storage"
)

// The hub's stream before and after a restore. Each letter is a message.
const (
	oldHistory, newHistory = "abcde", "abcXYZ"
	sharedHistory          = 3
)

// historyOrigin gives each hidden import the history that its description spells.
type historyOrigin struct{}

func (historyOrigin) Release(context.Context, *origin.Request) {}

func (historyOrigin) Open(_ context.Context, req *origin.Request) (origin.Feed, error) {
	return &historyFeed{req.Config.Description, req.Position.Through}, nil
}

type historyFeed struct {
	history string
	through uint64
}

func (*historyFeed) Confirm(command.CopyPosition) {}
func (*historyFeed) Close()                       {}

func (f *historyFeed) Next(ctx context.Context) (*origin.Batch, error) {
	b := new(origin.Batch)
	for ; f.through < uint64(len(f.history)); f.through++ {
		var m command.CopyMsg
		m.Seq, m.Time, m.Subject, m.Data = f.through+1, 1, "s", []byte{f.history[f.through]}
		b.Msgs, b.To.Through = append(b.Msgs, m), m.Seq
	}
	if len(b.Msgs) == 0 {
		<-ctx.Done()
	}
	return b, ctx.Err()
}

// importer is an edge on a simulated disk that imports the stream S.
type importer struct {
	t   *testing.T
	m   *machine
	srv *broker.Server
	e   *jetstream.Engine
	js  natsjs.JetStream
}

func (im *importer) check(err error) {
	im.t.Helper()
	if err != nil {
		im.t.Fatal(err)
	}
}

func (im *importer) start() {
	var err error
	im.m.boot()
	im.srv, im.e, err = enginetest.Open(broker.Options{NoListen: true, JetStream: true},
		jetstream.Options{Dir: im.m.dir, FS: im.m.fs(), SegmentSize: 16 << 10, OnFail: func(error) {}})
	im.check(err)
	im.e.SetLinkFeed(historyOrigin{})
	im.check(im.srv.Start())
	nc, err := nats.Connect("", nats.InProcessServer(im.srv))
	im.check(err)
	im.js, err = natsjs.New(nc)
	im.check(err)
}

// crash ends the edge by a power cut or a kill.
func (im *importer) crash(power bool) {
	im.m.powerOff()
	im.js.Conn().Close()
	im.check(im.srv.Shutdown(context.Background()))
	_ = im.e.Close() // the disk is off
	synctest.Wait()
	im.check(im.m.next(power))
}

// build fills a hidden import with a history.
func (im *importer) build(history string) {
	im.check(im.e.Importer().Build(broker.GlobalAccount, api.ImportConfig("S", "", &api.StreamConfig{Description: history, Subjects: []string{"s"}})))
	time.Sleep(time.Second)
}

func (im *importer) swap() error {
	next, ok := im.e.HiddenImport(broker.GlobalAccount, "S")
	if !ok {
		im.t.Fatal("the hidden import is gone")
	}
	return next.Import().Swap(imports.Continuity{Same: true, Shared: sharedHistory})
}

// history returns what clients see in the import.
func (im *importer) history() string {
	s, ok := im.e.Stream("S")
	if !ok {
		im.t.Fatal("the import is gone")
	}
	var b strings.Builder
	im.check(s.Range(0, func(m storage.Message) bool { b.Write(m.Data); return true }))
	return b.String()
}

// consume lets a durable consumer fetch at most n messages and acknowledge them. They must be want.
func (im *importer) consume(name string, n int, want string) {
	im.t.Helper()
	c, err := im.js.Consumer(im.t.Context(), "S", name)
	im.check(err)
	batch, err := c.FetchNoWait(n)
	im.check(err)
	var got strings.Builder
	for m := range batch.Messages() {
		got.Write(m.Data())
		im.check(m.DoubleAck(im.t.Context()))
	}
	if got.String() != want {
		im.t.Fatalf("consumer %s gets %q, want %q", name, got.String(), want)
	}
}

// crashInSwap replaces an import, and crashes where arm has planned it. It reports whether that step
// was reached, and whether the replacement has survived the crash.
func crashInSwap(t *testing.T, seed uint64, power bool, arm func(*machine)) (reached, swapped bool) {
	im := &importer{t: t, m: newMachine(t, seed, 0)}
	defer im.m.close()
	im.start()
	defer im.crash(false)
	im.build(oldHistory)
	im.check(im.swap())
	for _, name := range []string{"behind", "ahead"} {
		_, err := im.js.CreateConsumer(t.Context(), "S", natsjs.ConsumerConfig{Durable: name})
		im.check(err)
	}
	im.consume("behind", 1, "a")
	im.consume("ahead", 4, "abcd")
	im.build(newHistory)

	arm(im.m)
	done := im.swap() == nil && !im.m.off.Load()
	time.Sleep(time.Minute) // the catalog is saved, and the old stream's files are removed
	reached = im.m.off.Load()
	im.m.bolt.CutAtUpdate(0, nil)
	im.crash(power)
	im.start()

	if swapped = im.history() != oldHistory; swapped {
		im.consume("behind", 1, "b")
	} else {
		if done {
			t.Fatal("a finished swap is undone")
		}
		// The consumers go on, so the states that the interrupted swap has logged are outdated.
		im.consume("behind", 1, "b")
		im.consume("ahead", 1, "e")
		im.check(im.swap())
	}
	im.crash(true)
	im.start()
	if _, hidden := im.e.HiddenImport(broker.GlobalAccount, "S"); hidden || im.history() != newHistory {
		t.Fatalf("the import has %q, want %q; a hidden one is left: %v", im.history(), newHistory, hidden)
	}
	im.consume("behind", 9, "cXYZ")
	im.consume("ahead", 9, "XYZ")
	return reached, swapped
}

// A rebuilt import replaces the old one atomically, with its consumers. The edge is killed or loses
// power at each write of the log and in each commit of a database.
func TestCrashInSwap(t *testing.T) {
	for name, cutAt := range map[string]func(*machine, int){
		"log": func(m *machine, n int) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.cutAt = m.ops + n
		},
		"database": func(m *machine, n int) { m.bolt.CutAtUpdate(n, m.powerOff) },
	} {
		for _, power := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ",power=", power), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					outcomes := map[bool]int{}
					for n := 1; ; n++ {
						t.Log("step", n)
						reached, swapped := crashInSwap(t, uint64(n), power, func(m *machine) { cutAt(m, n) })
						if !reached {
							break
						}
						outcomes[swapped]++
					}
					if len(outcomes) < 2 {
						t.Errorf("the crashes do not lie on both sides of the swap: %v", outcomes)
					}
				})
			})
		}
	}
}
