package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/admin"
	"petiole/storage/vfs"
)

const global = broker.GlobalAccount

// rig is a test cluster that runs in simulated time. Its nodes are n0, n1, …, and each stream's
// subject is the stream's name.
type rig struct {
	*nodetest.Cluster
	t   *testing.T
	ctx context.Context
	net *simnet.Network
}

// smallDisk reports little free space, which keeps the engine's disk reserve small.
type smallDisk struct{ vfs.FS }

func (smallDisk) Free(string) (int64, error) { return 64 << 20, nil }

// long skips a test in short mode.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("whole nodes are slow under the race detector, and the short tests run the same goroutines")
	}
}

func run(t *testing.T, nodes int, configure func(int, *nodetest.Config), test func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let the clients' timers expire
		r := &rig{t: t, ctx: t.Context(), net: simnet.New()}
		r.Cluster = nodetest.Start(t, nodetest.Options{Nodes: nodes, Net: r.net, Configure: func(i int, c *nodetest.Config) {
			c.Engine.FS = smallDisk{vfs.OS}
			if configure != nil {
				configure(i, c)
			}
		}})
		for _, i := range r.up() {
			<-r.node(i).Ready()
		}
		test(r)
	})
}

func (r *rig) node(i int) *cluster.Node { return r.Nodes[i].Node.Cluster }

// up returns the running nodes with JetStream.
func (r *rig) up() (list []int) {
	for i, m := range r.Nodes {
		if m.Engine != nil {
			list = append(list, i)
		}
	}
	return list
}

func (r *rig) first() *cluster.Node { return r.node(r.up()[0]) }

func (r *rig) entry(name string) *meta.Stream { return r.first().State().Stream(global, name) }

func index(node string) int {
	i, _ := strconv.Atoi(node[1:])
	return i
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) refused(err error, want *api.Error, text string) {
	r.t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		r.t.Fatalf("got %v, want code %d with %q", err, want.ErrCode, text)
	}
}

// eventually waits until check returns nil.
func (r *rig) eventually(check func() error) {
	r.t.Helper()
	for end := time.Now().Add(testwait.Patience); ; time.Sleep(100 * time.Millisecond) {
		if err := check(); err == nil {
			return
		} else if time.Now().After(end) {
			r.t.Fatalf("%v\n%+v", err, r.first().Status(r.ctx))
		}
	}
}

type option func(*api.StreamConfig)

func on(node string) option {
	return func(c *api.StreamConfig) { c.Placement = &api.Placement{Preferred: node} }
}

func tagged(tags ...string) option {
	return func(c *api.StreamConfig) { c.Placement = &api.Placement{Tags: tags} }
}

func ingest(c *api.StreamConfig)   { c.Metadata = map[string]string{api.MetaIngest: "true"} }
func inMemory(c *api.StreamConfig) { c.Storage = api.MemoryStorage }

func config(name string, replicas int, options ...option) *api.StreamConfig {
	c := &api.StreamConfig{Name: name, Subjects: []string{name}, Replicas: replicas}
	for _, o := range options {
		o(c)
	}
	c, err := requests.NormalizeClustered(c)
	if err != nil {
		panic(err)
	}
	return c
}

func (r *rig) tryCreate(name string, replicas int, options ...option) error {
	_, err := r.first().CreateStream(r.ctx, global, config(name, replicas, options...))
	return err
}

// create creates a stream with one message.
func (r *rig) create(name string, replicas int, options ...option) {
	r.t.Helper()
	r.must(r.tryCreate(name, replicas, options...))
	r.publish(name, 1)
}

func (r *rig) update(name string, replicas int, options ...option) error {
	return r.first().UpdateStream(r.ctx, global, config(name, replicas, options...))
}

// publish stores a message, and checks that it gets the sequence seq.
func (r *rig) publish(stream string, seq uint64) {
	r.t.Helper()
	nc := r.Connect(r.up()[0])
	defer nc.Close()
	var ack struct {
		Seq   uint64
		Error *api.Error
	}
	r.eventually(func() error {
		ctx, cancel := context.WithTimeout(r.ctx, time.Second)
		defer cancel()
		reply, err := nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: stream, Header: nats.Header{nats.MsgIdHdr: {fmt.Sprint(seq)}}})
		if ack.Error = nil; err == nil {
			err = json.Unmarshal(reply.Data, &ack)
		}
		if ack.Error != nil {
			return ack.Error
		}
		return err
	})
	if ack.Seq != seq {
		r.t.Fatalf("stream %s gave sequence %d, want %d", stream, ack.Seq, seq)
	}
}

// holders returns the running nodes whose engines have a stream.
func (r *rig) holders(name string) []int {
	return slices.DeleteFunc(r.up(), func(i int) bool { _, ok := r.Nodes[i].Engine.Stream(name); return !ok })
}

// converged waits until exactly the given number of nodes have identical copies of the stream, with
// the given number of messages.
func (r *rig) converged(name string, replicas int, messages uint64) {
	r.t.Helper()
	r.eventually(func() error { return r.check(name, replicas, messages) })
}

func (r *rig) check(name string, replicas int, messages uint64) error {
	s, holders := r.entry(name), r.holders(name)
	if s == nil || !s.Settled || s.Pending || len(s.Replicas) != replicas || len(holders) != replicas {
		return fmt.Errorf("stream %s is on %v, listed as %+v", name, holders, s)
	}
	for _, i := range holders {
		if st, ok := r.Nodes[i].Engine.Stream(name); !ok || st.State().Msgs != messages {
			return fmt.Errorf("stream %s on n%d does not have %d messages", name, i, messages)
		}
		if g := r.node(i).Host().Group(s.Group); s.Group != 0 && (g == nil || g.Status().Leader == 0 || !slices.Contains(s.Voters(), g.Self())) {
			return fmt.Errorf("stream %s on n%d follows no leader", name, i)
		}
	}
	digests, err := r.first().Digests(r.ctx, global, name)
	if slices.ContainsFunc(digests, func(d cluster.Digest) bool { return d.Sum != digests[0].Sum }) {
		return fmt.Errorf("the replicas of %s differ: %v", name, digests)
	}
	return err
}

// healthy waits until the cluster's members are exactly the running nodes, and no node has problems
// or pending work.
func (r *rig) healthy() {
	r.t.Helper()
	r.eventually(func() error {
		for _, i := range r.up() {
			if err := r.node(i).Health(); err != nil {
				return fmt.Errorf("n%d: %w", i, err)
			}
			for t := range r.node(i).State().Tombstones(r.Nodes[i].Name) {
				return fmt.Errorf("a tombstone is left: %+v", t)
			}
		}
		status := r.first().Status(r.ctx)
		late := slices.ContainsFunc(status.Meta.Replicas, func(m admin.Replica) bool { return m.Learner || m.State != admin.ReplicaCurrent })
		if len(status.Troubles) > 0 || len(status.Members) != len(r.up()) || late {
			return errors.New("the status is not clean")
		}
		return nil
	})
}

// troubled waits until a node's status reports a problem that contains all the texts.
func (r *rig) troubled(i int, texts ...string) {
	r.t.Helper()
	r.eventually(func() error {
		troubles := r.node(i).Status(r.ctx).Troubles
		for _, t := range troubles {
			if !slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(t.Text, s) }) {
				return nil
			}
		}
		return fmt.Errorf("no trouble has %q: %v", texts, troubles)
	})
}

// lose stops a node and deletes the given paths in its store directory.
func (r *rig) lose(i int, paths ...string) {
	r.Kill(i)
	for _, p := range paths {
		r.must(os.RemoveAll(filepath.Join(r.Nodes[i].Dir, p)))
	}
}

// backup copies a node's store. restore stops the node and puts the copy back.
func (r *rig) backup(i int) (restore func()) {
	r.Stop(i)
	dir := r.t.TempDir()
	r.must(os.CopyFS(dir, os.DirFS(r.Nodes[i].Dir)))
	r.Restart(i)
	return func() {
		r.lose(i, ".")
		r.must(os.CopyFS(r.Nodes[i].Dir, os.DirFS(dir)))
		r.must(os.WriteFile(filepath.Join(r.Nodes[i].Dir, "cluster", "restored"), nil, 0o600))
	}
}

// singleHub fills a new store as a hub without a cluster does, with one message in each stream.
func singleHub(t *testing.T, o jetstream.Options, streams ...*api.StreamConfig) {
	if _, err := os.Stat(filepath.Join(o.Dir, "cluster")); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	b, e := enginetest.Start(t, o)
	defer enginetest.Stop(t, b, e)
	for _, cfg := range streams {
		if _, err := e.EnsureStream(*cfg); err != nil {
			t.Fatal(err)
		}
		b.Account().Publish(cfg.Subjects[0], "", nil, nil)
		e.Kick()
		synctest.Wait()
	}
}

// keepPublishing publishes to a stream through one node until stop is called. stop returns the
// number of messages published.
func (r *rig) keepPublishing(node int, stream string, pause time.Duration) (stop func() uint64) {
	js, err := r.Connect(node).JetStream(nats.MaxWait(time.Second))
	r.must(err)
	quit, done := make(chan struct{}), make(chan uint64)
	go func() {
		var count uint64
		defer func() { done <- count }()
		for r.ctx.Err() == nil {
			time.Sleep(pause)
			if _, err := js.Publish(stream, nil, nats.MsgId(fmt.Sprint("steady", count))); err != nil {
				continue
			}
			count++
			select {
			case <-quit:
				return
			default:
			}
		}
	}()
	stop = sync.OnceValue(func() uint64 { close(quit); return <-done })
	r.t.Cleanup(func() { stop() })
	return stop
}
