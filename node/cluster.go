package node

import (
	"context"
	"fmt"
	"time"

	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/node/ops/storagetool"
	"petiole/storage/wal"
)

// Cluster is the interface through which a [Node] takes part in a cluster. At startup the node
// calls Prepare, then Open, then Start. Returned errors carry the program's exit code; see [Exit].
type Cluster interface {
	// Prepare adds the options that the broker needs.
	Prepare(*broker.Options)
	// Open recovers the replicas and takes over the JetStream API. It runs before clients can
	// connect, so no client can create a stream that the cluster does not know.
	Open(*Node) error
	// Start connects to the other nodes. The broker is already listening.
	Start() error
	// Reload applies the settings that may change at run time.
	Reload(*config.Config)
	// Leave transfers the leadership of all Raft groups that this node leads to other nodes. It
	// also tells those nodes to stop advertising this one to clients.
	Leave(context.Context) error
	// Close ends the connections and closes the replicas' log.
	Close() error

	monitor.Cluster
	// Replication queries the other nodes about their replicas until ctx ends. It returns nil if
	// the node has no JetStream.
	Replication(context.Context) *admin.Replication
	// Peers returns the last description that each other node sent. It does not block.
	Peers() []fleet.Node
	// Fleet asks the nodes that accept edges about them. It returns false if none responds.
	Fleet() (fleet.Report, bool)
	// MQTT returns the way to MQTT sessions and retained messages. The node must have JetStream.
	MQTT() MQTTRelay
	// Leafs returns what the nodes share about leaf nodes. It is valid after Open.
	Leafs() LeafCluster
	// Subjects returns those of a stream on any node. It does not block. The node must have JetStream.
	Subjects(account, stream string) []string
	// Configs is like Subjects for the configurations of all of an account's streams.
	Configs(account string) []*api.StreamConfig
	// Log returns the log of the replicas, or nil if the node has none.
	Log() *wal.Log
	// CatchUp waits a few seconds at most until the store has everything that the replicas' groups
	// have acknowledged. It returns the names of the streams that may still be behind.
	CatchUp() (behind []string)
}

const (
	// handOverTimeout limits how long a stopping node waits for other nodes to take over the Raft
	// groups that it leads. If the timeout expires, the other nodes hold elections as they do after
	// a crash.
	handOverTimeout = 5 * time.Second
	// moveTimeout is how long a stopping node waits for its edges to move.
	moveTimeout = 5 * time.Second
	// surveyTimeout is how long a status request waits for the other nodes to report on their
	// replicas.
	surveyTimeout = 2 * time.Second
)

// Cluster returns the node's cluster, or nil for a single server.
func (n *Node) Cluster() Cluster { return n.cluster }

// refuseNodeStore returns an error if a server without a cluster is about to use the store of a
// cluster node. That server would miss the entries in the cluster's log, and would change streams
// without the cluster's knowledge.
func (n *Node) refuseNodeStore() error {
	dir := n.Config().JetStream.StoreDir
	if n.cluster != nil || len(n.Engine.AllReplicated()) == 0 && !storagetool.IsNodeStore(dir) {
		return nil
	}
	return Exit(ExitConfig, fmt.Errorf("store directory %s belongs to a node of a cluster, but there is no `cluster` block: start `%[2]s` with that block again; if the other nodes are gone for good, then run `%[2]s recover`",
		dir, CommandName(config.Hub)))
}

// handOver transfers the leadership of this node's Raft groups to the other nodes, and then its edges.
func (n *Node) handOver(ctx context.Context) {
	if n.cluster == nil {
		return
	}
	defer n.moveEdges(ctx)
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	if err := n.cluster.Leave(ctx); err != nil {
		n.Log.Warn("not all leaderships were handed over; the other nodes elect leaders if they have a majority", "error", err)
	}
}

// moveEdges hands this node's edges to the other nodes.
func (n *Node) moveEdges(ctx context.Context) {
	if edges := n.Edges(); edges != nil {
		ctx, cancel := context.WithTimeout(ctx, moveTimeout)
		defer cancel()
		edges.MoveAway(ctx)
	}
}

// describeCluster returns the connections to the other nodes; nil without a cluster.
func (n *Node) describeCluster() *admin.Cluster {
	if n.cluster == nil {
		return nil
	}
	return n.cluster.Routes()
}

// surveyCluster adds routes, gateways and replicas to a status.
func (n *Node) surveyCluster(st *admin.Status) {
	if n.cluster == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	st.Cluster, st.Gateways, st.Replication = n.cluster.Routes(), n.cluster.Gateways(), n.cluster.Replication(ctx)
}
