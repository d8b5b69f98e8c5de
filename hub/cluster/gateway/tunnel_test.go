package gateway_test

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/internal/jetstream/api"
	"petiole/storage/metadb"
)

// leaders is cluster a, which has the stream S. a1 has no JetStream.
type leaders struct {
	leader   atomic.Value
	older    atomic.Bool
	watchers sync.Map
}

func (l *leaders) Members() []string                 { return []string{"a2", "a3"} }
func (l *leaders) Leader(_, _ string) (string, bool) { return l.leader.Load().(string), true }

func (l *leaders) AwaitLeader(_ context.Context, _, stream string) (string, error) {
	if stream != "S" {
		return "", api.ErrStreamNotFound
	}
	return l.leader.Load().(string), nil
}

func (l *leaders) Watch(fn func()) func() {
	l.watchers.Store(&fn, nil)
	return func() { l.watchers.Delete(&fn) }
}

func (l *leaders) elect(node string) {
	l.leader.Store(node)
	for fn := range l.watchers.Range {
		(*fn.(*func()))()
	}
}

func TestTunnel(t *testing.T) {
	simulate(t, nil, func(t *testing.T, w *world) {
		var l leaders
		var open atomic.Int32
		greet := func(o *gateway.Options) {
			if o.Joiner = (&gateway.Joiner{Mesh: o.Mesh, Leaders: &l}); o.Name != "a1" {
				o.Joiner.Member = true
				o.Joiner.Register()
			}
			o.Mesh.Accept("private", func(string, net.Conn) { t.Error("a tunnel has reached a service of the mesh") })
			gateway.Accept(o.Mesh, "greet", func(_ string, c net.Conn) {
				open.Add(1)
				defer open.Add(-1)
				defer c.Close()
				io.WriteString(c, o.Name)
				io.Copy(io.Discard, c)
			})
		}
		for _, name := range as {
			w.start(name, greet)
		}
		pass(3 * time.Second)
		b := w.start("b1", nil)
		pass(3 * time.Second)
		dial := func(to gateway.Destination, want string) net.Conn {
			to.Cluster, to.Service = "a", "greet"
			c, err := b.Dial(second(t), to)
			check(t, err)
			name, _ := io.ReadAll(io.LimitReader(c, 2))
			equal(t, string(name), want, to)
			return c
		}
		refusal := func(service, stream string) error {
			_, err := b.Dial(second(t), gateway.Destination{Cluster: "a", Service: service, Stream: stream})
			return err
		}
		l.elect("a3")
		dial(gateway.Destination{}, "a2").Close()
		dial(gateway.Destination{Stream: "S"}, "a3")
		toNode := dial(gateway.Destination{Node: "a3"}, "a3")
		l.elect("a2")
		rest()
		equal(t, open.Load(), 1, "tunnels after the election")
		mentions(t, refusal("private", ""), "has no service")
		equal(t, errors.Unwrap(refusal("greet", "OTHER")), gateway.ErrNoStream)
		l.older.Store(true)

		w.Partition(as, []string{"b1"})
		pass(15 * time.Second)
		_, err := toNode.Write([]byte("x"))
		equal(t, []any{open.Load(), err != nil}, []any{int32(0), true}, "both ends after the cut")
		equal(t, errors.Unwrap(refusal("greet", "S")), gateway.ErrNotConnected)
	})
}

func TestSavedCatalogLastsWhileItsClusterIsConfigured(t *testing.T) {
	simulate(t, as[:1], func(t *testing.T, w *world) {
		db, err := metadb.Open(filepath.Join(t.TempDir(), "meta.db"))
		check(t, err)
		defer db.Close()
		w.nodes["a1"].SetCatalog([]gateway.Stream{{Account: "LINE", Name: "S"}})
		for i, step := range []struct{ configured, known bool }{{true, true}, {true, true}, {false, false}, {true, false}} {
			b := w.start("b1", func(o *gateway.Options) {
				if o.Meta = db; !step.configured {
					o.Remotes = nil
				}
			})
			b.SetCatalog([]gateway.Stream{{Account: "LINE", Name: "S"}})
			rest()
			_, known := b.Locate("LINE", "S")
			equal(t, known, step.known, "start", i)
			equal(t, len(b.Status().Troubles) > 0, i == 0, "a conflict at start", i) // a saved catalog may be outdated
			b.stop()
			w.nodes["a1"].stop()
		}
	})
}
