// Package member assembles one node of a cluster on a broker and an engine: the mesh, the gateway,
// the replicated groups and the router. Package hub and all tests use it, in this order:
//
//	broker.New, jetstream.Open, New, Broker.Start, Start … Leave, Broker.Shutdown, Close, Engine.Close
package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/mover"
	"petiole/hub/cluster/mqttrelay"
	"petiole/hub/cluster/router"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/pool"
	"petiole/internal/base/health"
	"petiole/internal/fleet/names"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/sync/live"
)

// Options configure a node. [New] copies the settings that the node's components share into their
// options: broker, engine, subscription table, names, network and log.
type Options struct {
	Broker *broker.Server
	Engine *jetstream.Engine // nil: the node has no JetStream
	Names  *names.Directory  // nil: the node makes one
	Log    *slog.Logger
	// RecordEvent is [pool.Options.RecordEvent].
	RecordEvent func(health.Condition)
	// Refilled is [pool.Options.Refilled].
	Refilled func(account, stream string)
	// Readers is [mover.Options.Readers].
	Readers mover.Readers

	// Mesh configures the routes to the other nodes. Its field Interest must be the one that the
	// broker reports its subscriptions to. If its field Listen is empty, the node is a cluster by
	// itself.
	Mesh    routes.Options
	Cluster cluster.Options
	Gateway *gateway.Options // nil if there are no other clusters to connect to
}

// Node is one node of a cluster. Its fields do not change.
type Node struct {
	Mesh    *routes.Mesh
	Cluster *cluster.Node
	Gateway *gateway.Gateway // nil without Options.Gateway
	Edges   *pool.Member     // nil without JetStream
	MQTT    *mqttrelay.Relay // nil without JetStream
	Mover   *mover.Mover     // nil without Options.Gateway
	Leafs   *Leafs
	Names   *names.Directory

	founded bool // the configuration names the founders, which have JetStream

	router *router.Router
	conns  *connCounter
	claims *nameExchange
	live   atomic.Pointer[live.Hub] // nil until [Node.SetLive] is called
}

// ErrGateway marks an error of [Node.Start] that concerns the gateway's listener, not the mesh's.
var ErrGateway = errors.New("gateway")

// New opens the node's replicated state and takes over the JetStream API. It uses no network.
func New(o Options) (*Node, error) {
	o = o.withDefaults()
	c, err := cluster.Open(o.Cluster)
	if err != nil {
		return nil, err
	}
	o.Mesh.Hello = c.Hello
	o.Mesh.Members = func() (names []string) {
		for _, node := range c.State().Nodes {
			names = append(names, node.Name)
		}
		return names
	}
	n := &Node{Cluster: c, Names: o.Names, founded: o.Mesh.Listen != "" && len(o.Cluster.Nodes) > 0}
	o.Mesh.MQTTInDoubt, o.Mesh.MQTTMissed = n.routeBroken, n.missedMQTT
	n.Mesh = routes.New(o.Mesh)
	n.Mesh.Serve(live.RelayService, n.serveRelay)
	n.Mesh.Watch(func(p routes.Peer, up bool) {
		if h := n.live.Load(); h != nil && up {
			h.NodeUp(p.Name)
		} else if h != nil {
			h.NodeLost()
		}
	})
	if o.Engine != nil { // create the pool.Member before the router, because the member may still have to reconfigure the streams of a former single hub
		n.Edges, err = pool.NewMember(pool.Options{
			Engine: o.Engine, Cluster: c, Mesh: n.Mesh, Regions: regions{n}, LinkedElsewhere: n.linkedElsewhere,
			RecordEvent: o.RecordEvent, Refilled: o.Refilled, Log: o.Cluster.Log,
		})
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		n.Edges.Registry.Announce(n.Names)
		n.reserveLost(o)
		n.MQTT = mqttrelay.New(mqttrelay.Options{
			Broker: o.Broker, Engine: o.Engine, Mesh: n.Mesh, Cluster: c, Log: o.Cluster.Log,
			SettleGateways: n.SettleGateways,
			AwaitGateways: func(ctx context.Context) {
				if n.Gateway != nil {
					n.Gateway.AwaitCaptures(ctx)
				}
			},
		})
	}
	joiner := n.newJoiner(o)
	if o.Gateway != nil {
		o.Gateway.Mesh, o.Gateway.Joiner = n.Mesh, joiner
		n.Gateway = gateway.New(*o.Gateway)
		n.Gateway.ServeConfirmations(n.confirmCaptures)
		pool.ServeClusters(n.Mesh, n.Gateway)
	}
	routing := router.Options{
		Broker: o.Broker, Engine: o.Engine, Mesh: n.Mesh, Cluster: c, Gateway: n.Gateway, Name: o.Mesh.Cluster, Find: o.Mesh.Find,
		RecordEvent: o.RecordEvent,
	}
	if n.Edges != nil {
		routing.Planned = n.Edges.Registry.PlannedStreams
	}
	n.router = router.New(routing)
	if n.Gateway != nil {
		n.Mover = mover.New(mover.Options{
			Name: o.Mesh.Cluster, Cluster: c, Mesh: n.Mesh, Gateway: n.Gateway, Router: n.router,
			Readers: o.Readers, CheckEdges: n.Edges.CheckMove, RecordEvent: o.RecordEvent, Log: o.Cluster.Log,
		})
		n.router.SetMover(n.Mover)
	}
	n.conns = startConnCounter(o.Mesh.ID, o.Broker, n.Mesh, n.Gateway)
	n.claims = startNameExchange(n.Names, n.Mesh, n.Gateway)
	n.Leafs = newLeafs(n.Mesh, o.Engine)
	c.Start(n.Mesh)
	if n.Edges != nil {
		n.Edges.Start()
	}
	return n, nil
}

func (o Options) withDefaults() Options {
	m, c := &o.Mesh, &o.Cluster
	m.Broker, m.Log = o.Broker, cmp.Or(m.Log, o.Log, slog.New(slog.DiscardHandler))
	m.Name, m.ID = cmp.Or(m.Name, o.Broker.Name()), cmp.Or(m.ID, o.Broker.ID())
	m.StreamOf = func(msg *broker.Msg) string { return jetstream.TargetOf(msg).Stream }
	if o.Gateway != nil {
		g := *o.Gateway
		g.StreamOf = m.StreamOf
		m.Cluster = cmp.Or(m.Cluster, g.Cluster)
		g.Broker, g.Interest, g.Log = o.Broker, m.Interest, cmp.Or(g.Log, m.Log)
		g.Cluster, g.Name, g.ID, g.Software = m.Cluster, m.Name, m.ID, cmp.Or(g.Software, m.Software)
		if g.Network == nil {
			g.Network = m.Network
		}
		if g.Find == nil {
			g.Find = m.Find
		}
		if o.Engine != nil {
			g.Meta = o.Engine.Meta()
		}
		o.Gateway = &g
	}
	c.Engine, c.Name, c.Cluster, c.Log = o.Engine, m.Name, m.Cluster, cmp.Or(c.Log, m.Log)
	if o.Names == nil {
		o.Names = names.New(m.Cluster)
	}
	if m.Listen == "" {
		c.Nodes = []string{m.Name}
	}
	if c.System == nil {
		c.System = func() *broker.Account {
			if name := o.Broker.Settings().SystemAccount; name != "" {
				return o.Broker.Account().Named(name)
			}
			return nil
		}
	}
	return o
}

// Start listens, and connects to the other nodes and clusters. Call Close even if it fails.
func (n *Node) Start() error {
	n.router.Start()
	if err := n.Mesh.Start(); err != nil {
		return err
	}
	n.Cluster.MeshStarted()
	if n.Gateway != nil {
		if err := n.Gateway.Start(); err != nil {
			return fmt.Errorf("%w: %w", ErrGateway, err)
		}
		n.Mover.Start()
	}
	return nil
}

// Leave hands over all leaderships, and makes the other nodes stop advertising this node to
// clients. The node still serves its own clients.
func (n *Node) Leave(ctx context.Context) error {
	n.Mesh.Leave()
	defer n.router.Drain(ctx)
	return n.Cluster.Leave(ctx)
}

// Close stops the node. It does not hand leaderships to other nodes, and works even if the disk or
// the network has failed.
func (n *Node) Close() error {
	n.conns.close()
	n.claims.close()
	n.Leafs.close()
	n.router.Stop()
	if n.Mover != nil {
		n.Mover.Stop()
		defer n.Mover.Wait()
	}
	if n.Edges != nil {
		n.Edges.Close()
	}
	errs := []error{n.Cluster.Close()} // this also unblocks the router's goroutines that wait for a Raft group
	n.router.Wait()
	if n.MQTT != nil {
		n.MQTT.Close()
	}
	if n.Gateway != nil {
		errs = append(errs, n.Gateway.Close())
	}
	return errors.Join(append(errs, n.Mesh.Close())...)
}
