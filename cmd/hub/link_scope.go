package main

import (
	"context"

	"petiole/hub/devices"
	book "petiole/hub/edges"
	"petiole/hub/ingest"
	"petiole/hub/links"
	"petiole/internal/app"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/sync/link"
)

// scope answers for all edges of the hub: a single hub's own, or those of all nodes. See
// [links.Listener] for the methods.
type scope interface {
	Sync(context.Context) error
	URLs() []string
	Report() fleet.Report
	RefusedEdges() []fleet.Edge
	Measure([]fleet.Stream) []fleet.Stream
	Forget(name string) (int, error)
	Close()
}

// single is the scope of a hub without a cluster.
type single struct {
	*book.Book
	engine *jetstream.Engine
	hub    *link.Hub
}

func (single) Sync(context.Context) error        { return nil }
func (s single) RefusedEdges() []fleet.Edge      { return s.hub.RefusedEdges() }
func (single) URLs() []string                    { return nil }
func (s single) Forget(name string) (int, error) { return s.Book.Forget(name), nil }

func (s single) Measure(streams []fleet.Stream) []fleet.Stream {
	return book.Measure(s.engine, streams)
}

// openStores returns where exports and invited edges are stored.
func openStores(n *app.Node) (*ingest.Sink, *devices.Book, error) {
	if node := clusterNode(n); node != nil {
		return node.Edges.Sink, node.Edges.Devices, nil
	}
	invited, err := devices.Open(devices.Meta(n.Engine.Meta(), n.Log))
	if err != nil {
		return nil, nil, err
	}
	return ingest.New(ingest.Options{Engine: n.Engine, Log: n.Log}), invited, nil
}

// openScope needs a hub that listens.
func (e edges) openScope() (scope, error) {
	n := e.node
	node := clusterNode(n)
	if node == nil {
		return single{book.Open(book.Options{
			Engine: n.Engine, Links: e.Hub.Fleet, Refused: e.Refused, Hub: n.Hub, Devices: e.invited.List, Log: n.Log,
		}), n.Engine, e.Hub}, nil
	}
	urls, _, err := e.urls(nil)
	if err != nil {
		return nil, err
	}
	if n.Config().Edges.NoAdvertise {
		urls = nil
	}
	return node.Edges.Listen(links.ListenerOptions{Hub: e.Hub, Advertise: urls, Describe: n.Hub, FindAccount: n.FindAccount}), nil
}
