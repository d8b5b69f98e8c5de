package imports

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet/simtransport"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/session"
)

// delay is the simulated network's delay in each direction.
const delay = 20 * time.Millisecond

// server is a broker with JetStream, and a client connected to it.
type server struct {
	dir    string
	broker *broker.Server
	engine *jetstream.Engine
	nc     *nats.Conn
	js     natsjs.JetStream
}

// rig is a real hub and a real edge on a simulated clock and network.
type rig struct {
	t      *testing.T
	ctx    context.Context
	net    *simtransport.Network
	certs  string
	device nkeys.KeyPair
	log    lockedLog
	rights atomic.Pointer[plan.Rights]

	hub      *server
	hubFeeds *Hub
	hubLink  *link.Hub
	hubOpts  HubOptions

	edge      *server
	disk      *smallDisk // the edge's disk; nil for the real one
	edgeFeeds *Edge
	edgeLink  *link.Edge
	settings  *plan.Settings
	stored    func(*edgeFeed)
	write     jetstream.ImportWriter
	session   atomic.Pointer[session.Session] // the edge's latest session with the hub
}

// smallDisk reports the free space of a disk that holds only the files in dir. Writes never fail.
type smallDisk struct {
	vfs.FS
	dir    string
	size   atomic.Int64
	strict atomic.Bool // the log gets no new file while the disk is full
	// taken returns the space that a file takes. If it is nil, that is the file's length.
	taken func(os.FileInfo) int64
}

func (d *smallDisk) used() (n int64) {
	_ = filepath.Walk(d.dir, func(_ string, fi os.FileInfo, err error) error { // files come and go meanwhile
		switch {
		case err != nil || fi.IsDir():
		case d.taken != nil:
			n += d.taken(fi)
		default:
			n += fi.Size()
		}
		return nil
	})
	return n
}

// leave resizes the disk so that the given number of bytes is free.
func (d *smallDisk) leave(free int64) { d.size.Store(d.used() + free) }

func (d *smallDisk) Free(string) (int64, error) { return max(d.size.Load()-d.used(), 0), nil }

func (d *smallDisk) Open(path string, create bool) (vfs.File, error) {
	if create && d.strict.Load() && d.used() >= d.size.Load() {
		return nil, syscall.ENOSPC
	}
	return d.FS.Open(path, create)
}

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// simulate runs a test. prepare, if given, runs before hub and edge start. The edge is not linked yet.
func simulate(t *testing.T, test func(*testing.T, *rig), prepare ...func(*rig)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		r := &rig{t: t, ctx: t.Context(), net: simtransport.New(), certs: t.TempDir(), device: linktest.Device(t), settings: &plan.Settings{}}
		r.net.SetDelay(delay)
		r.permit("S", "KV_B", "OBJ_F")
		for _, fn := range prepare {
			fn(r)
		}
		r.startHub(t.TempDir())
		r.startEdge(t.TempDir())
		defer func() {
			r.stopEdge()
			r.stopHub()
			if t.Failed() {
				t.Log(r.log.String())
			}
			time.Sleep(testwait.Patience) // wait for sleeping goroutines to end: the simulated clock stops when the test returns
		}()
		test(t, r)
	})
}

func parseImports(list []string) (imports []plan.Import) {
	for _, text := range list {
		imports = append(imports, plan.ParseImport(text))
	}
	return imports
}

// permit sets the hub streams that the edge may import.
func (r *rig) permit(list ...string) {
	if r.rights.Store(&plan.Rights{Read: parseImports(list)}); r.hubLink != nil {
		r.hubLink.Review()
	}
}

// importsUnprotected imports a bucket whose copy follows the hub back, and gives way on a full disk.
func (r *rig) importsUnprotected(bucket string) {
	r.settings = &plan.Settings{Imports: []plan.Import{{Stream: bucket, Protect: plan.Off}}}
	r.edgeFeeds.Set(r.settings)
}

// imports sets the edge's imports.
func (r *rig) imports(list ...string) {
	r.settings = &plan.Settings{Imports: parseImports(list)}
	r.edgeFeeds.Set(r.settings)
}

func (r *rig) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(&r.log, &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", name)
}

func (r *rig) startServer(name, dir string, sweep int) *server {
	s := &server{dir: dir}
	o := jetstream.Options{Dir: dir, SegmentSize: 256 << 10, SweepSlice: sweep, Log: r.logger(name)}
	if name == "edge" && r.disk != nil {
		o.FS, r.disk.dir = r.disk, dir
		r.disk.leave(1 << 30)
	}
	s.broker, s.engine = enginetest.Start(r.t, o)
	s.nc = must(nats.Connect("", nats.InProcessServer(s.broker)))
	s.js = must(natsjs.New(s.nc))
	return s
}

func (s *server) stop() {
	s.nc.Close()
	check(s.broker.Shutdown(context.Background()))
	check(s.engine.Close())
}

// image copies the store directory of a running server, as it would be after the process was
// killed.
func (r *rig) image(dir string) string {
	synctest.Wait()
	to := r.t.TempDir()
	check(filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, dir))
		switch {
		case err != nil || d.Name() == "ballast":
			return err
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		}
		return os.WriteFile(target, must(os.ReadFile(path)), 0o600)
	}))
	return to
}

func (r *rig) startHub(dir string) {
	r.hub = r.startServer("hub", dir, 0)
	r.hubOpts.Engine = r.hub.engine
	r.hubFeeds = NewHub(r.hubOpts)
	r.hubLink = must(link.NewHub(link.HubOptions{
		Config:    link.HubConfig{Listen: "127.0.0.1:7423", TLS: auth.ServerTLS{Dir: r.certs}, Users: []auth.User{{Name: "shop", Password: "a"}}},
		Targets:   linktest.NewTargets(),
		Rights:    func(*auth.Identity) *plan.Rights { return r.rights.Load() },
		Services:  []func(*session.Session, *auth.Identity){func(s *session.Session, id *auth.Identity) { r.hubFeeds.Attach(s, id, nil) }},
		Transport: r.net,
	}))
	check(r.hubLink.Start())
}

func (r *rig) stopHub() {
	check(r.hubLink.Close())
	r.hub.stop()
}

// startEdge starts the edge without connecting it to the hub. In tests that lower the hub's limits,
// the edge removes only two messages per log record.
func (r *rig) startEdge(dir string) {
	sweep := 0
	if r.hubOpts.maxListed != 0 {
		sweep = 2
	}
	r.edge = r.startServer("edge", dir, sweep)
	r.edgeFeeds = NewEdge(EdgeOptions{Engine: r.edge.engine, Write: r.write, States: export.Meta(r.edge.engine.Meta()), Log: r.logger("edge"), stored: func(f *edgeFeed) {
		if r.stored != nil {
			r.stored(f)
		}
	}})
	r.edgeFeeds.Set(r.settings)
}

func (r *rig) stopEdge() {
	r.disconnect()
	r.edgeFeeds.Close()
	r.edge.stop()
}

// killEdge restarts the edge from what it has on disk. The edge must not be linked.
func (r *rig) killEdge() {
	image := r.image(r.edge.dir)
	r.stopEdge()
	r.startEdge(image)
}

func (r *rig) connect() {
	r.edgeLink = must(link.NewEdge(link.EdgeOptions{
		Config: link.EdgeConfig{
			URLs: []string{"quic://127.0.0.1:7423"}, Name: "shop", Auth: auth.Login{User: "shop", Password: "a"},
			TLS: auth.ClientTLS{Pinned: r.hubLink.Fingerprint()},
		},
		Device: r.device, Sources: linktest.NewSources("UNUSED", linktest.NewStream(1)), States: linktest.NewStates(), Transport: r.net,
		Services: []func(*session.Session){r.edgeFeeds.Attach, r.session.Store},
	}))
	r.edgeLink.Start()
}

func (r *rig) disconnect() {
	if r.edgeLink != nil {
		check(r.edgeLink.Close())
		r.edgeLink = nil
		synctest.Wait()
	}
}

// traffic returns the bytes of the edge's latest connection, in both directions.
func (r *rig) traffic() uint64 {
	st := r.session.Load().Conn().Stats()
	return st.BytesReceived + st.BytesSent
}

// messages returns a stream's messages, or nil if there is no such stream.
func (s *server) messages(name string, filters ...string) (list []storage.Message) {
	if st, ok := s.engine.StreamOf(accounts.Global, name); ok {
		check(st.View(func(store storage.Store, lock sync.Locker) error {
			lock.Lock()
			defer lock.Unlock()
			return each(store, storage.Filter{Patterns: filters}, 1, func(m *storage.Message) bool {
				list = append(list, *m)
				return true
			})
		}))
	}
	return list
}

// listing shows messages as "sequence=data".
func listing(msgs []storage.Message) string {
	var list []string
	for _, m := range msgs {
		list = append(list, fmt.Sprintf("%d=%s", m.Seq, m.Data))
	}
	return strings.Join(list, " ")
}

// eventually reports whether cond holds within two minutes.
func eventually(cond func() bool) bool {
	for range 240 {
		if time.Sleep(500 * time.Millisecond); cond() {
			return true
		}
	}
	return false
}

// await waits until the edge's first import is in the given state, and its error contains text.
func (r *rig) await(state State, text string) {
	r.t.Helper()
	var st Status
	if !eventually(func() bool {
		st = r.edgeFeeds.Status()[0]
		return st.State == state && strings.Contains(st.Error, text)
	}) {
		r.t.Fatalf("the import is %+v, want %s with an error %q", st, state, text)
	}
}

// expect waits until the edge's stream holds exactly the messages in want, in the format of
// listing.
func (r *rig) expect(stream, want string) {
	r.t.Helper()
	if !eventually(func() bool { return listing(r.edge.messages(stream)) == want }) {
		r.t.Fatalf("%s has %q, want %q", stream, listing(r.edge.messages(stream)), want)
	}
}

// publish stores messages at the hub. Each is "subject=data".
func (r *rig) publish(list ...string) {
	for _, m := range list {
		subject, data, _ := strings.Cut(m, "=")
		must(r.hub.js.Publish(r.ctx, subject, []byte(data)))
	}
}

// stream creates the hub's stream S, which takes s.>.
func (r *rig) stream(cfg natsjs.StreamConfig) natsjs.Stream {
	cfg.Name, cfg.Subjects = "S", []string{"s.>"}
	return must(r.hub.js.CreateStream(r.ctx, cfg))
}

// restoreHub restarts the hub from a copy of a backup that [rig.image] has made.
func (r *rig) restoreHub(image string) {
	r.stopHub()
	r.startHub(r.image(image))
}
