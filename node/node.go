package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/node/access/caller"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/node/ops/storagetool"
	"petiole/node/ops/web"
	"petiole/node/orders"
	"petiole/sync/leafnode"
)

// Node is a running program: broker, JetStream engine if it is on, the link
// if one is configured, and the admin socket.
type Node struct {
	Log    *slog.Logger
	Broker *broker.Server
	Engine *jetstream.Engine // nil if JetStream is off
	Names  *names.Directory  // decides which edge or leaf node has a name
	// Deliverers take stored messages to subscribers. The program says which. It is nil if JetStream is off.
	Deliverers *deliver.Set
	// Dispatchers offer orders to their addressees. It is nil like Deliverers.
	Dispatchers *orders.Set

	program    Program
	hooks      Hooks
	conf       atomic.Pointer[config.Config] // replaced by Reload
	log        *logger                       // nil if the caller of Start supplied the logger
	supervisor *Supervisor                   // nil without a service manager, and in an embedded node
	start      time.Time
	ready      atomic.Int64 // how long the start took, as a time.Duration; 0 while starting
	listener   linkSlot     // accepts a hub's edges
	uplink     linkSlot     // leads from an edge or a site to its hub
	admin      *admin.Server
	web        *web.Server                                    // nil: HTTP is off
	leftovers  []storagetool.Leftover                         // found at the start
	storeNotes health.List                                    // found at the start
	webError   string                                         // why the listener of http_default is off
	docs       atomic.Pointer[monitor.Documents]              // builds the monitoring documents (varz etc.) for HTTP; nil during recovery
	cluster    Cluster                                        // nil for a single server
	monitor    atomic.Pointer[monitor.Monitor]                // nil: there is no system account
	load       atomic.Pointer[func() (*config.Config, error)] // rereads the configuration; see SetLoader
	leaving    atomic.Pointer[time.Time]                      // when Stop began
	failed     chan error                                     // receives the first storage failure
	abandoned  abandoned                                      // held MQTT messages whose clients have left
	restart    chan struct{}                                  // see Restart

	tls      atomic.Pointer[tls.Config]    // TLS configuration for clients; nil without TLS
	changing chanMutex                     // held by Start, a reload and Reconfigure
	refused  atomic.Pointer[admin.Refused] // describes the last configuration reload if it failed; nil otherwise
	reloads  atomic.Uint64                 // counts the applied reloads
	// unsavedPlan is nil unless the disk is too full to save the hub's plan. It is guarded by changing.
	unsavedPlan *plan.Plan

	relinking     context.Context // ends when Stop no longer waits for a restart of the link
	abandonRelink context.CancelFunc

	backingUp atomic.Bool // set while an image of the store is sent to a backup

	callouts caller.Caller // sends requests to auth callout services
	operator *operatorMode // nil unless in operator mode
	journal  *journal      // nil if JetStream is off
	unstored *unstoredList // likewise
	typos    typos
	clients  *clientKeeper // nil if JetStream is off
	denials  denials
	mqtt     *mqttService // nil if MQTT is off

	leafs    *leafnode.Server            // the connections to nats-servers
	leafAddr atomic.Pointer[net.TCPAddr] // nil unless leaf nodes are accepted
}

// Config returns the configuration that the node runs with.
func (n *Node) Config() *config.Config { return n.conf.Load() }

// Fail reports that a write or sync has failed. The program ends with [ExitStorage].
func (n *Node) Fail(err error) {
	select {
	case n.failed <- err:
	default: // one failure is enough to end the process
	}
}

// Failed returns a channel that receives the first storage failure. No message is acknowledged
// after such a failure.
func (n *Node) Failed() <-chan error { return n.failed }

// Restart asks [Serve] to stop the node, and to end with [ExitRestart]. It does not wait.
func (n *Node) Restart() {
	select {
	case n.restart <- struct{}{}:
	default:
	}
}

// Restarting returns a channel that receives the request of Restart.
func (n *Node) Restarting() <-chan struct{} { return n.restart }

// Ready returns how long the program took until clients could connect.
func (n *Node) Ready() time.Duration { return time.Duration(n.ready.Load()) }

// storeDir returns the absolute path of the store directory.
func (n *Node) storeDir() string { return FullPath(n.Config().JetStream.StoreDir) }
