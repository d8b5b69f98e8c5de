// Package explain answers `hub why`: where a message would go, and what would stop it.
package explain

import (
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
)

// Explainer joins the broker's dry run with the edges' links, exports and imports, and with the sinks.
type Explainer struct {
	Node    Node
	Streams Streams
	Sinks   func() []fleet.Sink
	// Only [Explainer.Why] needs these.
	Scope      Scope
	Deliverers *deliver.Set
}

// Node is the running hub.
type Node interface {
	Config() *config.Config
	Explain(account, subject string) (broker.Explanation, error)
}

// Scope reaches the edges of all nodes. pool.Listener documents the methods.
type Scope interface {
	Report() fleet.Report
	Why(admin.WhyRequest) [][]admin.Path
}

// Streams looks up the streams of all nodes and clusters.
type Streams interface {
	Feeders(account, stream string) []string
	NameFar([]broker.Receiver)
}

// UnknownEdgeError says that a request names an edge that the hub does not have.
type UnknownEdgeError string

func (e UnknownEdgeError) Error() string { return string(e) }
