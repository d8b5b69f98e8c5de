package scenario_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/hub/fleet/registry"
	"petiole/hub/rollout"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simfs"
	"petiole/sync/auth"
	"petiole/sync/budget"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transfer"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
	"petiole/sync/upgrade"
	"petiole/test/scenario"
)

const (
	oldVersion, newVersion = "1.0.0", "1.1.0"
	trialLength            = 5 * time.Second
	downloadFile           = "/download"
)

// chain is a real hub with stand-ins for its edges.
type chain struct {
	*scenario.Site
	hubs   []*scenario.Machine
	desk   *scenario.Machine // the node at which the operator works
	file   *release.File
	shops  []*standIn
	trials struct {
		sync.Mutex
		running, done, begun, widest int
	}
}

// newChain starts the hub, and signs a release with a random program of that size. Close it.
func newChain(s *scenario.Site, size int, nodes ...string) *chain {
	c := &chain{Site: s, hubs: s.Hubs("", nodes...)}
	c.desk = c.hubs[0]
	c.sign(release.Manifest{Version: newVersion, From: oldVersion, Trial: trialLength}, size)
	return c
}

// sign makes the release for the next upgrade, with a random program of that size.
func (c *chain) sign(manifest release.Manifest, size int) {
	seed, _, err := release.NewKey()
	c.Must("create a key", err)
	program := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(program) // cannot fail
	var file bytes.Buffer
	c.Must("sign", release.Write(&file, manifest, seed, map[string][]byte{release.Platform: program}))
	c.file, err = release.Open(bytes.NewReader(file.Bytes()), int64(file.Len()))
	c.Must("open the release", err)
}

func (c *chain) close() {
	for _, e := range c.shops {
		e.stop()
	}
}

func (c *chain) upgrade(pattern string) {
	c.T.Helper()
	c.Await("upgrade", func() error {
		_, err := rollout.Begin(c.desk.Do, c.file, pattern, "")
		return err
	})
}

func (c *chain) do(command string) (r fleet.Rollout) {
	c.T.Helper()
	c.Must(command, c.desk.Do(command, nil, &r))
	return r
}

// await waits until the rollout's summary ends with the text.
func (c *chain) await(format string, args ...any) fleet.Rollout {
	c.T.Helper()
	want := ": " + fmt.Sprintf(format, args...)
	for began := time.Now(); ; time.Sleep(2 * time.Second) {
		r := c.do(rollout.ProgressCommand)
		if strings.HasSuffix(r.Summary(), want) {
			return r
		}
		if time.Since(began) > 5*scenario.Patience {
			c.T.Fatalf("%s, want%s\n%+v", r.Summary(), want, r)
		}
	}
}

// alarmed reports whether `status --check` fails because of the rollout.
func (c *chain) alarmed() bool {
	st, err := c.desk.Status()
	c.Must("status", err)
	return strings.Contains(fmt.Sprint(st.Troubles()), "The upgrade to "+newVersion)
}

// count records that trials begin or end, and checks the size of the wave.
func (c *chain) count(running, done int) (begun int) {
	t := &c.trials
	t.Lock()
	defer t.Unlock()
	t.running, t.done, t.begun = t.running+running, t.done+done, t.begun+max(running, 0)
	t.widest = max(t.widest, t.running)
	if t.running > min(max(t.done, 1), 50) {
		c.T.Errorf("%d trials run after %d successes", t.running, t.done)
	}
	return t.begun
}

// standIn has an edge's real link, but only acts out the trial: a simulation cannot execute programs.
type standIn struct {
	c         *chain
	name      string
	transport string
	budget    plan.Budget
	crashes   atomic.Bool // in its trials
	sales     *linktest.Stream

	token  *invite.Token
	device nkeys.KeyPair
	states *linktest.States
	disk   *simfs.FS
	status fleet.Upgrade // for the next start

	service atomic.Pointer[upgrade.Edge]
	link    atomic.Pointer[link.Edge]
	meter   atomic.Pointer[budget.Meter]
	stop    func()
}

// open invites and starts an edge. options may change it first.
func (c *chain) open(name string, options ...func(*standIn)) *standIn {
	var token string
	c.Await("invite "+name, func() (err error) {
		token, err = c.desk.Invite(name, registry.Rights{Streams: []string{"SALES"}})
		return err
	})
	return c.join(name, token, options...)
}

func (c *chain) join(name, token string, options ...func(*standIn)) *standIn {
	e := &standIn{
		c: c, name: name, transport: transport.TCP, device: linktest.Device(c.T), states: linktest.NewStates(), disk: simfs.New(c.Rand.Uint64()),
		status: fleet.Upgrade{State: fleet.UpgradeIdle, Platform: release.Platform, Running: oldVersion},
	}
	for _, option := range options {
		option(e)
	}
	var err error
	e.token, err = invite.Parse(token)
	c.Must("read the token", err)
	host := c.Net.Host(name)
	_, err = link.Join(c.T.Context(), link.JoinOptions{
		URLs: e.token.URLs, TLS: e.tls(), Device: e.device, Secret: e.token.Secret.String(), Name: name,
		Network: host, TCP: &tcp.Transport{Network: host}, Only: e.transport,
	})
	c.Must("join as "+name, err)
	c.shops = append(c.shops, e)
	e.start()
	return e
}

func (e *standIn) tls() auth.ClientTLS {
	return auth.ClientTLS{Pinned: strings.Join(e.token.Pins, " ")}
}

// start runs one program after another, as a service manager does, until stop.
func (e *standIn) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil || e.status.State == fleet.UpgradeTrying { // every trial gets its result
			e.run(ctx)
		}
	})
	e.stop = func() {
		cancel()
		wg.Wait()
	}
}

// run is one run of a program.
func (e *standIn) run(ctx context.Context) {
	service, orders := &upgrade.Edge{}, make(chan upgrade.Order, 100)
	service.SetStatus(e.status)
	e.service.Store(service)
	defer e.connect(service, orders)()
	if e.status.State == fleet.UpgradeTrying {
		select {
		case <-time.After(trialLength):
		case <-ctx.Done():
		}
		if e.crashes.Load() || ctx.Err() != nil {
			e.c.count(-1, 0)
			e.status.State, e.status.Running, e.status.Reason = fleet.UpgradeFailed, oldVersion, "it crashed: private\x1b[2J"
			return
		}
		e.c.count(-1, 1)
		e.status.State = fleet.UpgradeDone
		service.SetStatus(e.status)
	}
	var current upgrade.Order
	for ctx.Err() == nil {
		work, cancel := context.WithCancel(ctx)
		next := make(chan upgrade.Order, 1)
		go func() {
			defer cancel()
			next <- nextOrder(work, orders, current.ID)
		}()
		if current.ID != "" && e.prepare(work, service, current) == nil {
			cancel()
			e.c.count(1, 0)
			e.status = service.Status()
			e.status.Running = newVersion
			return
		}
		current = <-next
	}
}

// nextOrder waits for an order with another ID.
func nextOrder(ctx context.Context, orders <-chan upgrade.Order, id string) upgrade.Order {
	for {
		select {
		case o := <-orders:
			if o.ID != id {
				return o
			}
		case <-ctx.Done():
			return upgrade.Order{}
		}
	}
}

func (e *standIn) connect(service *upgrade.Edge, orders chan<- upgrade.Order) (disconnect func()) {
	host, meter := e.c.Net.Host(e.name), budget.New(e.states, nil)
	meter.Set(&plan.Settings{Budget: e.budget})
	e.meter.Store(meter)
	o := link.EdgeOptions{
		Config: link.EdgeConfig{URLs: e.token.URLs, TLS: e.tls(), Name: e.name, Transport: e.transport},
		Device: e.device, Sources: linktest.NewSources("POS", linktest.NewStream(1)), States: e.states, Software: e.status.Running, Budget: meter.Fleet,
		Network: host, Transport: &quic.Transport{Network: host, Count: meter.Count}, TCP: &tcp.Transport{Network: host, Count: meter.Count},
		Services: []func(*session.Session){meter.Attach},
	}
	if e.sales != nil {
		o.Sources, o.Config.Exports = linktest.NewSources("POS", e.sales), []transfer.Export{{Stream: "POS", To: "SALES"}}
	}
	o.Services = append(o.Services, func(s *session.Session) { service.Attach(s, meter.Fleet, func(o upgrade.Order) { orders <- o }) })
	l, err := link.NewEdge(o)
	if err != nil {
		panic(err)
	}
	l.Start()
	e.link.Store(l)
	return func() {
		l.Close()
		meter.Close()
	}
}

// prepare fetches the program, and waits for the edge's turn.
func (e *standIn) prepare(ctx context.Context, service *upgrade.Edge, o upgrade.Order) error {
	var signed release.Signed
	if err := json.Unmarshal(o.Manifest, &signed); err != nil {
		return err
	}
	m, err := signed.Verify([]string{e.c.file.Signed.Key})
	if err != nil {
		return err
	}
	service.SetStatus(fleet.Upgrade{State: fleet.UpgradeFetching, Platform: release.Platform, Running: oldVersion, Order: o.ID, Version: m.Version})
	f, err := e.disk.Open(downloadFile, true)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := e.disk.SyncDir("/"); err != nil {
		return err
	}
	sum, _ := hex.DecodeString(m.Programs[0].Hash) // Verify has checked it
	if err := service.Fetch(ctx, f, [sha256.Size]byte(sum), m.Programs[0].Size); err != nil {
		return err
	}
	if err := m.Programs[0].CheckPacked(bytes.NewReader(e.disk.Contents(downloadFile))); err != nil {
		e.c.T.Errorf("%s: %v", e.name, err)
	}
	return service.AwaitGo(ctx, o.ID)
}

func (e *standIn) fetched() int {
	info, err := e.disk.Stat(downloadFile)
	if err != nil {
		return 0
	}
	return int(info.Size())
}

func (e *standIn) awaitFetched(n int) {
	e.c.T.Helper()
	e.c.Await("the download", func() error {
		if e.fetched() < n {
			return fmt.Errorf("%d of %d bytes", e.fetched(), n)
		}
		return nil
	})
}

func (e *standIn) awaitState(want fleet.UpgradeState) {
	e.c.T.Helper()
	e.c.Await("the state of "+e.name, func() error {
		if s := e.service.Load(); s == nil || s.Status().State != want {
			return fmt.Errorf("it is not %s", want)
		}
		return nil
	})
}
