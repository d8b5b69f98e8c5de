package jetstream

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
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

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/replication"
)

// trio runs one replicated stream on three engines, under testing/synctest. Its fake Raft log
// commits whatever the appointed leader proposes, and keeps all entries.
type trio struct {
	t     *testing.T
	spec  Spec
	peers [3]*peer
	wake  lifecycle.Signal
	sent  bytes.Buffer // the bytes of the last snapshot that was transferred

	applying sync.Mutex // held while replicas are called; guards entries and peer.r
	entries  []replication.Entry

	mu      sync.Mutex
	leader  *peer
	term    uint64
	index   uint64
	pending replication.Entry
	cut     bool        // the leader is cut off from the majority, so nothing commits
	mixed   atomic.Bool // some nodes support only version 1 of the cluster protocol
}

// peer is one of the three engines of a trio. It also acts as that engine's Raft log.
type peer struct {
	*node
	g       *trio
	r       *Replicated // the peer's replica; nil while the peer is disconnected and gets no Raft entries
	nc      *nats.Conn
	js      jetstream.JetStream
	tweak   []func(*Options)
	damaged atomic.Bool
	resigns atomic.Bool
	erased  atomic.Uint64
}

// newTrio starts three engines, and does not create the stream yet. skews says how far each
// engine's wall clock is ahead.
func newTrio(t *testing.T, cfg api.StreamConfig, skews ...time.Duration) *trio {
	cfg.Name, cfg.Subjects = "S", []string{"s.*"}
	full, refused := requests.Normalize(&cfg)
	if refused != nil {
		t.Fatal(refused)
	}
	g := &trio{t: t, index: 1, wake: lifecycle.NewSignal()}
	g.spec = Spec{Account: broker.GlobalAccount, Config: *full, UID: [16]byte{1}, Created: time.Unix(1e9, 0).UTC()}
	for i, skew := range append(skews, 0, 0, 0)[:3] {
		g.peers[i] = &peer{g: g, tweak: []func(*Options){soon, func(o *Options) {
			o.Now, o.SyncInterval = func() time.Time { return time.Now().Add(skew) }, time.Hour
			o.compactEvery, o.IdleClose = time.Hour, 10*time.Minute // use long intervals, because the tests let days of fake time pass
		}}}
		g.peers[i].start(t.TempDir())
	}
	go func() {
		for {
			select {
			case <-g.wake:
				g.commit()
			case <-t.Context().Done():
				return
			}
		}
	}()
	return g
}

// found creates the stream on all three engines, as the founding members of its Raft group, and
// returns them. The first one is the leader.
func (g *trio) found() (a, b, c *peer) {
	for _, p := range g.peers {
		p.attach(must(p.e.CreateReplica(g.spec)))
	}
	g.elect(g.peers[0])
	return g.peers[0], g.peers[1], g.peers[2]
}

func (p *peer) start(dir string) {
	p.node = startInProcess(p.g.t, dir, p.tweak...)
	p.nc, p.js = p.connect()
	for _, r := range p.e.AllReplicated() {
		p.attach(r)
	}
}

// restart stops the engine, calls the functions in meanwhile, and starts the engine again.
func (p *peer) restart(clean bool, meanwhile ...func()) {
	p.attach(nil)
	p.end(clean)
	for _, fn := range meanwhile {
		fn()
	}
	p.start(p.dir)
}

func (p *peer) attach(r *Replicated) {
	synctest.Wait()
	p.g.applying.Lock()
	defer p.g.applying.Unlock()
	if p.r = r; r != nil {
		r.Attach(p)
	}
}

func (p *peer) Propose(term uint64, class replication.Class, tag any, parts ...[]byte) error {
	g := p.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leader != p || g.term != term {
		return replication.ErrNotLeader
	}
	if g.mixed.Load() && command.KindOf(parts[0]) == command.KindRules {
		return api.ErrClusterNotAvail
	}
	g.pending.Commands, g.pending.Tags = append(g.pending.Commands, slices.Concat(parts...)), append(g.pending.Tags, tag)
	if class == replication.Lazy {
		g.wake.Wake()
	}
	return nil
}

func (p *peer) Kick()                 { p.g.wake.Wake() }
func (p *peer) Commit() error         { p.g.commit(); return nil }
func (p *peer) Backlog() uint64       { return 0 }
func (p *peer) Read(done func(error)) { done(nil) }
func (p *peer) Damaged(error)         { p.damaged.Store(true) }
func (p *peer) Unavailable()          { p.resigns.Store(true) }

func (p *peer) Erase(_ context.Context, index uint64) error {
	p.erased.Store(index)
	return nil
}

// commit puts the pending commands into one Raft entry, and brings all healthy replicas up to date.
func (g *trio) commit() {
	g.applying.Lock()
	defer g.applying.Unlock()
	g.mu.Lock()
	own, leader := g.pending, g.leader
	if !g.cut {
		g.index++
		own.Index, g.pending = g.index, replication.Entry{}
		g.entries = append(g.entries, replication.Entry{Index: own.Index, Commands: own.Commands})
	}
	g.mu.Unlock()
	for _, p := range g.peers {
		if p.r == nil {
			continue
		}
		at, err := p.r.Applied()
		list := slices.DeleteFunc(slices.Clone(g.entries), func(e replication.Entry) bool { return e.Index <= at })
		if p == leader && own.Index != 0 {
			list[len(list)-1] = own
		}
		if err == nil && p.r.Apply(list) != nil {
			p.damaged.Store(true)
		}
	}
}

func (g *trio) isolateLeader() {
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cut = true
}

// reconnectLeader undoes isolateLeader, and commits the pending commands.
func (g *trio) reconnectLeader() {
	g.mu.Lock()
	g.cut = false
	g.mu.Unlock()
	g.commit()
}

// commands returns the number of committed commands.
func (g *trio) commands() (n int) {
	synctest.Wait()
	g.applying.Lock()
	defer g.applying.Unlock()
	for _, e := range g.entries {
		n += len(e.Commands)
	}
	return n
}

// elect makes p the leader. It returns the tags of the proposals that the previous leader could not
// commit.
func (g *trio) elect(p *peer) []any {
	synctest.Wait()
	g.mu.Lock()
	old, lost := g.leader, g.pending.Tags
	g.leader, g.term, g.cut, g.pending = p, g.term+1, false, replication.Entry{}
	g.mu.Unlock()
	g.commit()
	g.applying.Lock()
	defer g.applying.Unlock()
	if old != nil && old.r != nil {
		old.r.Follow()
	}
	p.r.Lead(g.term)
	return lost
}

// expectEqual checks that all replicas are equal and have the given number of messages.
func (g *trio) expectEqual(msgs uint64) {
	g.t.Helper()
	synctest.Wait()
	g.commit()
	index, sum, _ := g.leader.r.Digest()
	for i, p := range g.peers {
		if at, got, err := p.r.Digest(); err != nil || at != index || got != sum {
			g.t.Fatalf("replica %d has %x at %d, the leader %x at %d: %v", i, got, at, sum, index, err)
		}
		if st := p.r.Stream().DurableState(); st.Msgs != msgs {
			g.t.Fatalf("replica %d has %d messages, want %d", i, st.Msgs, msgs)
		}
	}
}

// receive gives r a snapshot of the leader.
func (g *trio) receive(r *Replicated) replication.Snapshot {
	g.t.Helper()
	return must(g.transfer(g.leader.r, r))
}

// transfer runs both ends of a snapshot, and returns the receiver's result.
func (g *trio) transfer(from, to *Replicated) (replication.Snapshot, error) {
	g.t.Helper()
	synctest.Wait()
	source, sink := net.Pipe()
	shipped := make(chan uint64)
	go func() {
		index, _ := from.Ship(g.t.Context(), source)
		source.Close()
		shipped <- index
	}()
	g.sent.Reset()
	snap, err := to.Receive(g.t.Context(), struct {
		io.Reader
		io.Writer
	}{io.TeeReader(sink, &g.sent), sink})
	sink.Close()
	if index := <-shipped; err == nil && snap.Index() != index {
		g.t.Fatalf("received index %d, shipped %d", snap.Index(), index)
	}
	return snap, err
}

// join replaces the peer's replica with a snapshot from the leader.
func (p *peer) join() {
	p.t.Helper()
	r := must(p.e.CreateReplica(p.g.spec))
	p.check(p.g.receive(r).Install())
	p.attach(r)
}

func (p *peer) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// put publishes each text with a message ID derived from that text, and returns the last PubAck.
func (p *peer) put(texts ...string) (ack *jetstream.PubAck) {
	for _, text := range texts {
		ack = must(p.js.Publish(testContext(p.t), "s.a", []byte(text), jetstream.WithMsgID(fmt.Sprintf("%x", text))))
	}
	return ack
}

func (p *peer) addConsumer(cfg jetstream.ConsumerConfig) {
	must(p.js.CreateConsumer(testContext(p.t), "S", cfg))
}

// send sends a request without waiting for its responses.
func (p *peer) send(subject, body string) *nats.Subscription {
	sub := must(p.nc.SubscribeSync(nats.NewInbox()))
	p.check(p.nc.PublishRequest(subject, sub.Subject, []byte(body)))
	return sub
}

// expectNext pulls one message from the consumer C and checks that it has the given text. An empty
// text expects no message.
func (p *peer) expectNext(text string, ack bool) {
	p.t.Helper()
	m := must(nextMsg(p.send(nextPrefix+"S.C", `{"batch":1,"no_wait":true}`), testwait.Patience))
	if string(m.Data) != text {
		p.t.Fatalf("pulled %q (%v), want %q", m.Data, m.Header, text)
	}
	if ack {
		must(nextMsg(p.send(m.Reply, ""), testwait.Patience))
	}
}

func (p *peer) file() string {
	return p.e.dir.StoreFile(storage.GroupID(p.r.current.Load().record.Group))
}

// expectDirs checks the number of stream directories, and that nothing was quarantined.
func (p *peer) expectDirs(n int) {
	p.t.Helper()
	synctest.Wait()
	if dirs := must(os.ReadDir(p.e.dir.Streams())); len(dirs) != n || p.e.Damage().Parked != 0 {
		p.t.Fatalf("directories %v, want %d; damage %+v", dirs, n, p.e.Damage())
	}
}

func (p *peer) loseMeta() { p.check(os.Remove(p.e.dir.Meta())) }

func inBothStorages(t *testing.T, test func(*testing.T, api.StorageType)) {
	runInBubble(t, "file", func(t *testing.T) { test(t, api.FileStorage) })
	runInBubble(t, "memory", func(t *testing.T) { test(t, api.MemoryStorage) })
}

// flipText damages the message with that text, and nothing else.
func (p *peer) flipText(file, text string) {
	p.check(os.WriteFile(file, bytes.ReplaceAll(must(os.ReadFile(file)), []byte(text), []byte(strings.ToUpper(text))), 0o600))
}
