package node

import (
	"context"
	"log/slog"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/sources"
	"petiole/internal/jetstream/formats"
	"petiole/internal/mqtt"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/node/ops/page"
)

// Program makes a [Node] an edge or a hub. Packages node/uplink and hub construct the two.
type Program struct {
	Program config.Program // selects the name in texts, and the default store directory
	Machine Machine
	Limit   *formats.Limit // restricts what the engine writes during a trial; nil otherwise

	// Validate finds the mistakes in a configuration that package config cannot know. It may be nil.
	Validate func(*config.Config) error

	// Hooks returns what the program adds to n. [Start] calls it first, when n has only its
	// configuration and its log. Without Hooks the node is a plain server.
	Hooks func(n *Node) Hooks

	// ownsProcess is set by Serve. It is false for a node inside another program.
	ownsProcess bool
}

func (p *Program) validate(cfg *config.Config) error {
	if p.Validate == nil {
		return nil
	}
	return Exit(ExitConfig, p.Validate(cfg))
}

// Hooks are all that a program adds to a node, in the order of the node's life. Any field may be
// nil. Errors carry exit codes; see [Exit].
//
// Run and Command may call [Node.Reconfigure]. Those from Complete to Started, and those from CheckReload
// to Stop, run under its lock already, except for MayBeDenied, BeforeCopy and Forwards. The others run at any time.
type Hooks struct {
	// Complete adds what the store says to a configuration, at the start and before each reload.
	Complete func(*config.Config)
	// Log returns a second handler for the node's log. Ended follows, even if the start fails.
	Log func() slog.Handler
	// Cluster makes the node a member of a cluster.
	Cluster Cluster
	// Prepare runs when the accounts are loaded, before clients can connect.
	Prepare func()
	// MayBeDenied reports whether a stream may have a message under this subject that was published on one
	// that the edge's `link { deny }` forbids.
	MayBeDenied func(stored []byte) bool
	// BeforeCopy is called before a stream's schedule copies a message, which may precede Prepare. It may block.
	BeforeCopy func(account, stream, source, target string)
	// Forwards reports whether the node has its messages only on their way to a hub. It then overwrites removed ones.
	Forwards func() bool
	// HoldWrites delays the messages that need a link. The node calls it before clients can connect
	// and before a link restarts, and calls release after StartLink. At a stop it never calls release.
	HoldWrites func() (release func())
	// StartLink starts the link to the node's hub with the node's configuration, or returns nil if that has none. It
	// runs when clients can connect, and again for each restart of the link.
	StartLink func() (*Link, error)
	// StartListener is like StartLink, for the link to a hub's edges. It runs first. A site has both.
	StartListener func() (*Link, error)
	// Links has the states that MQTT clients get below $SYS/broker/connection. Without it, they get those of the node's edges.
	Links mqtt.Links
	// Started runs when the start can no longer fail, so Stop will follow.
	Started func()
	// StoreGrows says that the store collects a fleet's messages. The node then warns of its disk and limits earlier.
	StoreGrows bool
	// Problems lists the conditions that only this program raises, such as mistakes in its settings. It does not wait.
	Problems func() health.List
	// Describe adds the state of the program's features to a status. It does not wait.
	Describe func(*admin.Status)
	// Survey adds what they must ask other nodes for, and lists the problems. It may wait briefly.
	Survey func(*admin.Status) health.List
	// Expects reports whether a subject nearly matches one on which the program expects messages.
	Expects func(account, subj string) bool
	// Inventory is [page.Options.Inventory].
	Inventory func(ctx context.Context, region string) page.Inventory
	// SharedAcks returns where a hub keeps acknowledgements with their history. If it returns nil, the node's
	// journal keeps them. It does not wait.
	SharedAcks func() AckStore
	// Run runs in the background while [Serve] does.
	Run func(context.Context)
	// Commands has the admin commands that precede those of a link.
	Commands map[string]admin.Command
	// Command runs the admin commands that neither the node nor its link takes.
	Command admin.Command
	// RemoteRoles lists the commands that the HTTP listener takes, each with the lowest role that may send it.
	RemoteRoles map[string]admin.Role
	// CheckReload may refuse a valid configuration file before a reload applies it.
	CheckReload func(next *config.Config) error
	// Reloaded runs after each reload, also if the node has refused its file.
	Reloaded func()
	// Stop runs at a stop, after the last change of the configuration.
	Stop func()
	// Ended runs last, without the lock, with the error that ends the node or nil. A storage failure
	// during a stop calls it again.
	Ended func(error)
}

// Link is a program's running end of the connection between edges and hub. Describe and Close are
// required. Any other field may be nil.
type Link struct {
	// Describe adds the link's state to a status.
	Describe func(*admin.Status)
	// Problems lists what is wrong with the link's set-up. It does not wait.
	Problems func() health.List
	// Fleet reports the health of edges. A listener reports all its edges, and an uplink its own node.
	Fleet func() fleet.Report
	// Sources lists the machines behind an edge.
	Sources func() sources.Listing
	// Orphans describes the consumers that these edges have left behind at a hub.
	Orphans func([]fleet.Edge) []string
	// Command takes the place of [Hooks.Command] while the link runs.
	Command admin.Command
	// Edges are the edges that the link accepts.
	Edges Edges

	// Exports says that the link delivers what streams acknowledge. A stop then ends their acknowledgements first.
	Exports bool
	// AcksEnded runs at a stop before Close, if no further message can be acknowledged for an export.
	AcksEnded func()

	// AwaitInterest waits until the link knows the subscriptions at its other end. Stored wills
	// wait for it.
	AwaitInterest func(context.Context)
	// Flush waits until the link has sent the messages that were published so far. With it, a stop
	// publishes the wills of connected clients before the link closes.
	Flush func(context.Context)
	// BeforeBackup writes the state that the link saves lazily, and that a restore needs.
	BeforeBackup func(context.Context) error

	// Probe checks whether a link could start with next, before a reload closes this one.
	Probe func(next *config.Config) error
	// Review applies a reload to the connected peers.
	Review func()

	// Suspend runs before Close if the link restarts with next. ctx ends if the node stops.
	Suspend func(ctx context.Context, next *config.Config)
	// BeforeFinish completes lazy work that a restart would leave in doubt. It takes none of the time of Finish.
	BeforeFinish func(context.Context)
	// Finish runs before Close if the node stops. It sends the queued live messages.
	Finish func(context.Context)
	// Close closes the link. It is called once. Unless its context ends first, the link has ended even
	// after an error. Unacknowledged messages are sent again on the next connection.
	// The connections always end. Otherwise the other end would see the subscriptions of a node that stops go
	// away, and not count what they miss.
	Close func(context.Context) error
	// Recount runs at a stop after Close, when no client can publish any more.
	Recount func() error
}

// Edges are the edges that are connected to a node.
type Edges interface {
	monitor.Edges
	// Notify sends a notice to each edge.
	Notify(topic string, data []byte)
	// MoveAway lets the edges move to other nodes, and waits for that until ctx ends.
	MoveAway(ctx context.Context)
}

// OwnsProcess reports whether the node is the main task of its process, and not embedded.
func (n *Node) OwnsProcess() bool { return n.program.ownsProcess }

// complete runs [Hooks.Complete].
func (n *Node) complete(cfg *config.Config) {
	if n.hooks.Complete != nil {
		n.hooks.Complete(cfg)
	}
}

// ended runs [Hooks.Ended], and returns err.
func (n *Node) ended(err error) error {
	if n.hooks.Ended != nil {
		n.hooks.Ended(err)
	}
	return err
}

// call runs a hook, unless it is nil.
func call(hook func()) {
	if hook != nil {
		hook()
	}
}
