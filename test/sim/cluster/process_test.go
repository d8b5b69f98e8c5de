package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/multiraft"
	"petiole/hub/cluster/routes"
	"petiole/hub/host/member"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/simdisk"
	"petiole/internal/testkit/simfs"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
)

const (
	clientPort = ":4222"
	mqttPort   = ":1883"
	meshPort   = ":6222"

	snapshotLine = "installed a snapshot" // the text that a node logs when it has installed a snapshot
	backfillLine = "that this replica had missed"
	metaState    = "cluster/state" // the prefix of the meta group's files
)

// process is one lifetime of a node's program, from its start until it exits or is killed.
type process struct {
	w       *world
	name    string
	cluster string
	host    *simnet.Host
	disk    *simdisk.Disk
	clock   time.Duration
	harmed  bool

	broker    *broker.Server
	engine    *jetstream.Engine
	node      *member.Node
	listeners []net.Listener
	closed    bool

	dead      atomic.Bool  // the process has ended, and its further actions have no effect
	failing   atomic.Bool  // the process's disk returns an error, so the process is allowed to exit
	slowness  atomic.Int64 // the extra time that each disk sync takes
	countdown atomic.Int64 // how many disk operations remain until the function trap is called
	trap      atomic.Pointer[func()]
}

func (m *machine) newProcess() *process {
	return &process{w: m.w, name: m.name, cluster: m.cluster, host: m.w.net.Host(m.name), disk: m.disk, clock: m.clock, harmed: m.harmed}
}

func (p *process) start() (err error) {
	w, log, interest := p.w, p.logger(), routes.NewInterest()
	p.disk.Logs.SetHook(p.hook)
	p.broker, p.engine, err = enginetest.Open(broker.Options{
		ServerName: p.name, Cluster: p.cluster, NoListen: true, Interest: interest.Change, Log: slog.New(slog.DiscardHandler),
	}, jetstream.Options{
		Dir: p.disk.Dir, FS: p.disk, Log: log, OnFail: p.onFail,
		SegmentSize: 32 << 10, WALBudget: 128 << 10, TableBudget: 64 << 10 << w.IntN(4), SweepSlice: 8,
		Now: func() time.Time { return time.Now().Add(p.clock) },
	})
	if err != nil {
		return err
	}
	var links []routes.Route
	for _, m := range w.in(p.cluster) {
		links = append(links, routes.Route{Addr: m.name + meshPort})
	}
	o := member.Options{
		Broker: p.broker, Engine: p.engine, Log: log,
		Mesh: routes.Options{Interest: interest, Cluster: p.cluster, Network: p.host, Listen: meshPort, Routes: links},
		Cluster: cluster.Options{
			FS: p.disk, Dir: filepath.Join(p.disk.Dir, "cluster"), Nodes: names(w.in(p.cluster)), OnFail: p.onFail,
			Host: multiraft.Options{Budget: 256 << 10 << (w.seed % 3), SegmentSize: 64 << 10},
		},
	}
	if w.regions != nil {
		w.regions.join(p, &o)
	}
	p.node, err = member.New(o)
	if err != nil {
		return err
	}
	if err := errors.Join(p.listen(clientPort, p.broker.InProcessConn), p.node.Start()); err != nil || !w.mqtt {
		return err
	}
	relay := p.node.MQTT
	server := mqtt.New(p.broker, mqtt.Options{Log: log, Settle: relay.Settle})
	server.UseRetained(relay)
	relay.Serve(mqttsession.Options{PublishWill: server.PublishWill}, 0, w.mqttReplicas)
	server.UseSessions(relay)
	return p.listen(mqttPort, p.broker.InProcessMQTT)
}

func (p *process) listen(port string, open func() (net.Conn, error)) error {
	l, err := p.host.Listen(port)
	if err == nil {
		p.listeners = append(p.listeners, l)
		go serveClients(l, open)
	}
	return err
}

func (p *process) onFail(err error) {
	if p.failing.Load() {
		p.w.logf("%s ends: %v", p.name, err)
		p.end(false)
	} else if !p.dead.Load() {
		p.w.violate("node %s has failed: %v", p.name, err)
	}
}

func (p *process) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(p, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}

// Write receives a line of the node's log.
func (p *process) Write(line []byte) (int, error) {
	has := func(text string) bool { return bytes.Contains(line, []byte(text)) }
	if !p.dead.Load() && (!has(`DEBUG msg="raft: `) || has("became leader") || has("switched to")) {
		p.w.logf("%s %s", p.name, strings.ReplaceAll(strings.TrimSpace(string(line)), p.disk.Dir, ""))
	}
	if has(moveLine) && !p.dead.Load() {
		p.w.regions.stepLogged(string(line))
	}
	if has("please report") && !p.dead.Load() {
		p.w.violate("node %s asks for a bug report", p.name)
	}
	if has("gone back in time") && !p.harmed && !p.dead.Load() {
		p.w.violate("node %s takes its sound disk for a rolled-back one", p.name)
	}
	if has("has another history") && !p.dead.Load() {
		p.w.violate("a replica on node %s has diverged", p.name)
	}
	if has(snapshotLine) || has(backfillLine) || has("switched to") || has("step=") && !has("TEMP") {
		select {
		case p.w.steps <- p.name:
		default:
		}
	}
	return len(line), nil
}

// serveClients connects simulated connections to the broker.
func serveClients(l net.Listener, open func() (net.Conn, error)) {
	splice := func(to, from net.Conn) {
		io.CopyBuffer(to, from, make([]byte, 4096))
		to.Close()
		from.Close()
	}
	for {
		outer, err := l.Accept()
		if err != nil {
			return
		}
		inner, err := open()
		if err != nil {
			outer.Close()
			continue
		}
		go splice(inner, outer)
		go splice(outer, inner)
	}
}

// hook runs before each change to the simulated file system that holds the logs.
func (p *process) hook(op simfs.Op, name string) error {
	if p.countdown.Add(-1) == 0 {
		(*p.trap.Load())()
	}
	if op == simfs.OpSync && strings.HasPrefix(p.disk.Rel(name), "cluster/log/") {
		began := time.Now()
		time.Sleep(rand.N(2 * time.Millisecond))
		for time.Since(began) < time.Duration(p.slowness.Load()) && !p.dead.Load() {
			time.Sleep(rand.N(20 * time.Millisecond))
		}
	}
	return nil
}

// interrupt calls the function cut in the middle of a disk operation: during the nth database
// commit if database is true, and otherwise during the nth change to the logs' files. If that does
// not happen within two seconds, it calls cut anyway.
func (p *process) interrupt(database bool, n int, cut func()) {
	done := make(chan struct{})
	trap := sync.OnceFunc(func() {
		cut()
		close(done)
	})
	if p.trap.Store(&trap); database {
		p.disk.Databases.CutAtUpdate(n, trap)
	} else {
		p.countdown.Store(int64(n))
	}
	select {
	case <-done:
	case <-time.After(2 * time.Second):
		trap()
	}
}

// end ends the process. It disconnects the network before it stops the disk, so that no other node
// learns of writes that the disk no longer stores.
func (p *process) end(power bool) {
	if p.dead.Store(true); power {
		p.host.PowerOff()
	} else {
		p.host.Kill()
	}
	p.disk.End(power)
}

func (p *process) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	p.node.Leave(ctx)
}

// close ends the goroutines of the process, whether it is dead or not.
func (p *process) close() {
	if p.closed {
		return
	}
	p.closed = true
	defer time.AfterFunc(testwait.Patience, func() { p.w.hang("closing node " + p.name) }).Stop()
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	for _, l := range p.listeners {
		l.Close()
	}
	if p.broker != nil {
		p.broker.Shutdown(ctx)
	}
	if p.node != nil {
		p.node.Close()
	}
	if p.engine != nil {
		p.engine.Close()
	}
}

// leads reports whether the machine believes that it leads the stream.
func (m *machine) leads(stream string) bool {
	if m.proc == nil {
		return false
	}
	leader, _ := m.proc.node.Cluster.Leader(broker.GlobalAccount, stream)
	return leader == m.name
}

// operate runs a random operator command on a node.
func (m *machine) operate() {
	what, stream := []string{"meta step-down", "drain", "rebalance", "remove peer"}[m.w.IntN(4)], m.w.streams()[m.w.IntN(len(m.w.streams()))]
	if !m.suffers(what) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), m.w.upTo(time.Second))
	defer cancel()
	switch n := m.proc.node.Cluster; what {
	case "meta step-down":
		n.MetaStepDown(ctx, nil)
	case "rebalance":
		n.Rebalance(ctx)
	case "drain":
		n.Drain(ctx, m.name, true)
	default:
		if len(m.w.machines) > 3 && stream != "LOG" && stream != "SCALED" { // remove a replica only if there is a spare node that can take its place
			n.RemovePeer(ctx, broker.GlobalAccount, stream, m.name)
		}
	}
}

// describe logs the node's view of the cluster.
func (m *machine) describe() {
	if m.proc == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	status := m.proc.node.Cluster.Status(ctx)
	m.w.logf("STATUS %s: %v %v", m.name, status.Members, status.Troubles)
	for _, g := range append(status.Streams, status.Meta) {
		m.w.logf("STATUS %s: %v", m.name, g)
	}
	for s := range m.proc.node.Cluster.State().All() {
		m.w.logf("ENTRY %s: %s group %d, replicas %+v, settled %t", m.name, s.Config.Name, s.Group, s.Replicas, s.Settled)
	}
	host := m.proc.node.Cluster.Host()
	for _, k := range host.Replicas() {
		if g := host.Group(k.Group); g != nil {
			m.w.logf("GROUP %s: %d %+v", m.name, k.Group, g.Status())
		}
	}
}

// compare checks that a stream has the given number of identical replicas. An empty name means the
// meta group.
func (w *world) compare(stream string, replicas int) error {
	return w.compareAt(w.shuffled()[0], stream, replicas)
}

func (w *world) compareAt(asked *machine, stream string, replicas int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	account := broker.GlobalAccount
	if stream == "" {
		account = ""
	}
	for _, m := range w.machines {
		if err := m.proc.node.Cluster.Health(); err != nil {
			return fmt.Errorf("health of %s: %w", m.name, err)
		}
	}
	all, err := asked.proc.node.Cluster.Digests(ctx, account, stream)
	if err != nil || max(len(all), 1) != replicas { // an unreplicated stream has no digest
		return fmt.Errorf("%d digests of %d: %v", len(all), replicas, err)
	}
	for _, d := range all {
		if first := all[0]; d.Sum != first.Sum && d.Index == first.Index {
			w.violate("the replicas of %q on %s and %s differ at index %d", stream, first.Node, d.Node, d.Index)
		} else if d.Sum != first.Sum {
			return fmt.Errorf("%s is at index %d, %s at %d", first.Node, first.Index, d.Node, d.Index)
		}
	}
	return nil
}
