package ledger

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/quic-go/quic-go/testutils/simnet"

	"petiole/hub/devices"
	"petiole/hub/edges"
	"petiole/hub/ingest"
	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	sim "petiole/internal/testkit/simnet"
	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/budget"
	"petiole/sync/carrier/quic"
	"petiole/sync/export"
	"petiole/sync/feed"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transfer"
)

// failure wraps an error that aborts the simulation of one seed.
type failure struct{ error }

func failf(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

const (
	hubPort = 7423
	// hubMaxMsg is the max_msg_size of the hub's streams.
	hubMaxMsg = 100
)

// timing holds link timeouts that are shorter than the defaults, because each simulated second
// costs a little real time.
var timing = link.Timing{Reconnect: 2 * time.Second, Attempt: 4 * time.Second, Ping: 2 * time.Second, Idle: 5 * time.Second, RetryMin: time.Second, RetryMax: 2 * time.Second}

// network carries packets in memory.
type network struct {
	simnet.PerfectRouter
	toHub, fromHub atomic.Bool // if true, packets in that direction are dropped
	ports          atomic.Uint32
}

// SendPacket implements [simnet.Router].
func (n *network) SendPacket(p simnet.Packet) error {
	toHub := p.To.(*net.UDPAddr).Port == hubPort
	if toHub && !n.toHub.Load() || !toHub && !n.fromHub.Load() {
		_ = n.PerfectRouter.SendPacket(p) // ignore the error, which means that the receiver is down
	}
	return nil
}

func (n *network) listen(_ string, addr *net.UDPAddr) (net.PacketConn, error) {
	local := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: addr.Port}
	if local.Port == 0 {
		local.Port = hubPort + int(n.ports.Add(1))
	}
	return simnet.NewBlockingSimConn(local, n), nil
}

// sparse is a file system that skips preallocation, which would otherwise take most of the time of
// each start.
// It can also delay the log's syncs.
type sparse struct {
	vfs.FS
	stall *atomic.Int64 // the time until which syncs of the log wait, Unix nanoseconds
}

type logFile struct {
	vfs.File
	stall *atomic.Int64
}

// Datasync implements [vfs.File].
func (f logFile) Datasync() error {
	time.Sleep(time.Until(time.Unix(0, f.stall.Load())))
	return f.File.Datasync()
}

type sparseFile struct{ vfs.File }

// Open implements [vfs.FS].
func (s sparse) Open(name string, create bool) (vfs.File, error) {
	f, err := s.FS.Open(name, create)
	if err == nil && filepath.Base(filepath.Dir(name)) == "wal" {
		return logFile{f, s.stall}, nil
	}
	if err != nil || filepath.Base(name) != ballast {
		return f, err
	}
	return sparseFile{f}, nil
}

// Preallocate implements [vfs.File].
func (f sparseFile) Preallocate(size int64) error { return f.Truncate(size) }

// ballast is the name of the file with which a store reserves space for a full disk.
const ballast = "ballast"

// node is a broker with an engine.
type node struct {
	dir    string
	broker *broker.Server
	engine *jetstream.Engine
	stall  atomic.Int64 // see sparse
	// damaged holds the streams of the messages that damage has destroyed, by the messages' numbers.
	damaged map[int]string
}

func (n *node) start(maxStore int64, log *slog.Logger) {
	var engine *jetstream.Engine
	n.broker = must(broker.New(broker.Options{NoListen: true, JetStream: true, AfterRead: func() { engine.AfterRead() }}))
	engine = must(jetstream.Open(jetstream.Options{
		Account: n.broker.Account(), Dir: n.dir, FS: sparse{vfs.OS, &n.stall}, MaxStore: maxStore, SegmentSize: 64 << 10, Log: log,
	}))
	n.engine = engine
	check(n.broker.Start())
}

func (n *node) stop() {
	if engine := n.engine; engine != nil {
		n.engine = nil
		check(errors.Join(n.broker.Shutdown(context.Background()), engine.Close()))
	}
}

// messages calls fn for each message in the node's streams, with the stream's name and the number
// in the message's payload. It includes damaged messages, because the edge cannot know of them.
func (n *node) messages(fn func(stream string, id int)) {
	for id, stream := range n.damaged {
		fn(stream, id)
	}
	for _, st := range n.engine.Streams() {
		if st.Name() == edges.Stream {
			continue
		}
		check(st.Range(1, func(m storage.Message) bool {
			fn(st.Name(), idOf(m.Data))
			return true
		}))
	}
}

// site is an edge with its hub.
type site struct {
	root string
	dirs int
	log  *slog.Logger
	net  network

	hub     node
	server  *link.Hub
	book    *edges.Tracker
	blocked atomic.Bool // the hub accepts the edge's connection, but refuses its exports
	pinned  string

	edge     node
	maxStore int64
	exports  []transfer.Export
	link     *link.Edge
	meter    *budget.Meter
	reads    bool       // the edge's mirrors and sources may read the hub's streams
	feeds    *feed.Edge // nil unless reads is set
	pause    pause
	client   *nats.Conn

	mu     sync.Mutex
	device devices.Device
}

// pause is what keeps the edge's exports from sending.
type pause uint8

const (
	notPaused pause = iota
	byBudget
	bySchedule
)

// applyBudget sets a monthly budget that is used up, or none.
func (s *site) applyBudget() {
	var settings plan.Settings
	if s.pause == byBudget {
		settings.Budget.Monthly = 1_000_000
	}
	s.meter.Set(&settings)
	s.meter.Count(2*int(settings.Budget.Monthly), 0)
}

func (s *site) newDir() string {
	s.dirs++
	return filepath.Join(s.root, fmt.Sprint(s.dirs))
}

// snapshot copies a store as a kill would leave it.
func (s *site) snapshot(dir string) string {
	synctest.Wait()
	to := s.newDir()
	_ = os.Remove(filepath.Join(dir, ballast)) // the edge recreates this file at its next start
	check(os.CopyFS(to, os.DirFS(dir)))
	return to
}

// gate passes exports to the hub's streams, or refuses them while site.blocked is set.
type gate struct {
	transfer.Sink
	closed *atomic.Bool
}

// Open implements [transfer.Sink].
func (g gate) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	if g.closed.Load() {
		return nil, &frame.Error{Code: frame.CodeStorage, Text: "the hub's disk is full"}
	}
	return g.Sink.Open(ctx, id, o)
}

func (s *site) startHub() {
	log := s.log.With("at", "hub")
	s.hub.start(0, log)
	sink := ingest.New(ingest.Options{Engine: s.hub.engine, Template: api.StreamConfig{MaxMsgSize: hubMaxMsg}, Log: log})
	var rights func(*auth.Identity) *plan.Rights
	var services []func(*session.Session, *auth.Identity)
	if s.reads {
		rights = func(*auth.Identity) *plan.Rights {
			return &plan.Rights{Read: []plan.Import{{Stream: "P"}, {Stream: "Q"}}}
		}
		services = append(services, feed.NewHub(feed.HubOptions{Engine: s.hub.engine}).Attach)
	}
	s.server = must(link.NewHub(link.HubOptions{
		Rights: rights, Services: services,
		Sink: gate{sink, &s.blocked}, Carrier: &quic.Carrier{Network: &sim.Override{UDP: s.net.listen}}, Log: log,
		Config: link.HubConfig{
			Listen: fmt.Sprint("127.0.0.1:", hubPort), TLS: auth.ServerTLS{Dir: s.root}, Timing: timing,
			Users: []auth.User{{Name: "shop", Password: "pw", Streams: []string{"*"}}},
		},
	}))
	check(s.server.Start())
	s.pinned = s.server.Fingerprint()
	s.book = edges.Open(edges.Options{
		Engine: s.hub.engine, Links: s.server.Fleet, NotifyDamage: s.server.NotifyDamage, Hub: func() fleet.Hub { return fleet.Hub{} }, Log: log,
		Devices: func() []devices.Device {
			s.mu.Lock()
			defer s.mu.Unlock()
			return []devices.Device{s.device}
		},
	})
}

func (s *site) stopHub() {
	if book := s.book; book != nil {
		s.book = nil
		book.Close()
		check(s.server.Close())
	}
	s.hub.stop()
}

// startEdge starts the edge with the application's streams, and its link.
func (s *site) startEdge() {
	s.edge.start(s.maxStore, s.log.With("at", "edge"))
	s.client = must(nats.Connect("", nats.InProcessServer(s.edge.broker), nats.NoReconnect()))
	s.createStreams()
	s.startLink()
}

// createStreams creates those of the application's streams that are missing.
func (s *site) createStreams() {
	for _, cfg := range []api.StreamConfig{
		{Name: "APP", Subjects: []string{"x", "y"}, MaxMsgs: 8},
		{Name: "RING", Subjects: []string{"r"}, MaxMsgs: 6},
		{Name: "VALUES", Subjects: []string{"k", "l"}, MaxMsgsPer: 1},
		{Name: "ORIGIN", Subjects: []string{"m", "n"}},
		{Name: "COPY", Mirror: &api.StreamSource{Name: "ORIGIN", FilterSubject: "m"}},
	} {
		if _, exists := s.edge.engine.Stream(cfg.Name); !exists {
			must(s.client.Request("$JS.API.STREAM.CREATE."+cfg.Name, must(json.Marshal(&cfg)), time.Minute))
		}
	}
}

func (s *site) stopEdge() {
	s.stopLink()
	if s.client != nil {
		s.client.Close()
	}
	s.edge.stop()
}

// startLink sets up the exports and starts the link, as the edge program does at its start and at a
// reload.
func (s *site) startLink() {
	var choices []export.SubjectExport
	for _, x := range s.exports {
		if c, bySubject := x.BySubject(); bySubject {
			choices = append(choices, c)
		}
	}
	named := func(_, stream, to string) bool {
		return slices.ContainsFunc(s.exports, func(x transfer.Export) bool { return x.Stream == stream && x.To == to })
	}
	log := s.log.With("at", "edge")
	export.Settle(s.edge.engine, choices, named, log)
	exports := slices.Clone(s.exports)
	for i := range exports {
		if s.pause == bySchedule {
			exports[i].Schedule = plan.Schedule(time.Now().Add(11*time.Hour).Format("15:04-") + time.Now().Add(12*time.Hour).Format("15:04"))
		}
	}
	s.meter = budget.New(export.Meta(s.edge.engine.Meta()), log)
	s.applyBudget()
	services := []func(*session.Session){s.meter.Attach}
	if s.reads {
		s.feeds = feed.NewEdge(feed.EdgeOptions{Engine: s.edge.engine})
		s.feeds.Set(&plan.Settings{})
		services = append(services, s.feeds.Attach)
	}
	s.link = must(link.NewEdge(link.EdgeOptions{
		Services: services,
		Device:   must(auth.LoadDevice(s.edge.dir, nil, nil)), Carrier: &quic.Carrier{Network: &sim.Override{UDP: s.net.listen}}, Log: log,
		Sources: export.SubjectSources(s.edge.engine, choices, named), States: export.Meta(s.edge.engine.Meta()),
		Config: link.EdgeConfig{
			URLs: []string{fmt.Sprint("quic://127.0.0.1:", hubPort)}, Name: "shop", Auth: auth.Login{User: "shop", Password: "pw"},
			TLS: auth.ClientTLS{Pinned: s.pinned}, Exports: exports, Timing: timing,
		},
	}))
	s.mu.Lock()
	if id := s.link.EdgeID(); id != s.device.Key {
		s.device = devices.Device{Key: id, Former: append(slices.Clone(s.device.Former), s.device.Key)}
	}
	s.mu.Unlock()
	s.link.Start()
	synctest.Wait()
}

func (s *site) stopLink() {
	if l := s.link; l != nil {
		s.link = nil
		check(l.Close())
		s.meter.Close()
		if s.reads {
			s.feeds.Close()
		}
	}
}

// silently runs fn while the network drops all packets. A program that fn stops thus cannot notify
// its peer, as if it had been killed.
func (s *site) silently(fn func()) {
	synctest.Wait()
	to, from := s.net.toHub.Swap(true), s.net.fromHub.Swap(true)
	fn()
	synctest.Wait()
	s.net.toHub.Store(to)
	s.net.fromHub.Store(from)
}

func (s *site) killEdge() {
	s.silently(func() {
		dir := s.snapshot(s.edge.dir)
		s.stopEdge()
		s.edge.dir = dir
	})
	s.startEdge()
}

func (s *site) killHub() {
	s.silently(func() {
		dir := s.snapshot(s.hub.dir)
		s.stopHub()
		s.hub.dir = dir
	})
	s.startHub()
}

func (s *site) cut(on bool) {
	s.net.toHub.Store(on)
	s.net.fromHub.Store(on)
}

func (s *site) connected() bool { return !s.net.fromHub.Load() }

// flowing reports whether messages reach the hub, and its acknowledgements reach the edge.
func (s *site) flowing() bool { return s.accepted() && s.pause == notPaused }

// accepted reports whether the hub accepts the edge's offers.
func (s *site) accepted() bool { return s.connected() && !s.blocked.Load() }

// settle waits until the link is as connected as the simulated network and the hub allow, and until
// the edge has sent and reported everything that it can.
func (s *site) settle() {
	const (
		tries = 60
		// reported is how long the edge may take to report its counts. It detects a backlog after 2
		// s, and reports a small change only with its next ping.
		reported = 7 * time.Second
	)
	settled := func() bool {
		st := s.link.Status()
		return st.Connected == s.connected() && (!st.Connected || len(s.server.Status().Edges) > 0) &&
			!slices.ContainsFunc(st.Exports, func(x transfer.ExportStatus) bool {
				if s.pause == byBudget && x.Failing { // an export that has failed is not offered again while the budget is used up
					return false
				}
				return !x.Retired && (x.Active != s.accepted() || s.flowing() && x.LagMsgs > 0)
			})
	}
	for range tries {
		if synctest.Wait(); !settled() {
			time.Sleep(time.Second)
			continue
		}
		if s.connected() {
			time.Sleep(reported)
		} else {
			time.Sleep(time.Second) // wait until the edge has saved its ledger
		}
		if synctest.Wait(); settled() {
			return
		}
	}
	failf("the link does not settle: %+v", s.link.Status())
}
