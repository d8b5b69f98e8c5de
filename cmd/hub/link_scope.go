package main

import (
	"petiole/hub/devices"
	"petiole/hub/edgepool"
	hubedges "petiole/hub/edges"
	"petiole/hub/ingest"
	"petiole/hub/node"
	"petiole/internal/app"
)

// openStores returns the sink for exported messages and the registry of invited edges.
func openStores(n *app.Node) (*ingest.Sink, *devices.Registry, error) {
	if member := clusterNode(n); member != nil {
		return member.Edges.Sink, member.Edges.Devices, nil
	}
	invited, err := devices.Open(devices.Meta(n.Engine.Meta(), n.Log))
	if err != nil {
		return nil, nil, err
	}
	revoked := func(edge string) bool {
		_, err := invited.Find(edge)
		return err != nil
	}
	return ingest.New(ingest.Options{Engine: n.Engine, Revoked: revoked, Log: n.Log}), invited, nil
}

// openScope returns the [node.EdgeScope] through which the hub keeps track of its edges. The hub
// must already be listening.
func (e edges) openScope() (node.EdgeScope, error) {
	n := e.node
	member := clusterNode(n)
	if member == nil {
		return node.SingleScope(hubedges.Open(hubedges.Options{
			Engine: n.Engine, Links: e.Hub.Fleet, Refused: e.Refused, Hub: n.Hub, Devices: e.invited.List, NotifyDamage: e.Hub.NotifyDamage, Log: n.Log,
		}), n.Engine, e.Hub, e.whyHere), nil
	}
	urls, _, err := e.urls(nil)
	if err != nil {
		return nil, err
	}
	if n.Config().Edges.NoAdvertise {
		urls = nil
	}
	return member.Edges.Listen(edgepool.ListenerOptions{Hub: e.Hub, Advertise: urls, Describe: n.Hub, FindAccount: n.FindAccount, Explain: e.whyHere}), nil
}
