package node

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// Fleet returns the health of the edges, each with its state and advice for the operator. It
// returns false if neither the node's link nor another node of its cluster reports on edges.
// It omits the node's own conditions; see [Node.Overview].
func (n *Node) Fleet() (r fleet.Report, ok bool) {
	if !n.takesEdges() {
		return n.UplinkReport()
	}
	if link := n.listener.Load(); link != nil && link.Fleet != nil {
		r, ok = link.Fleet(), true
	} else if n.cluster != nil && n.Config().Edges == nil {
		r, ok = n.cluster.Fleet()
	}
	if !ok {
		return fleet.Report{}, false
	}
	r.Acks = n.acks()
	r.Judge()
	return r, true
}

// UplinkReport returns the report in which an edge or a site describes its own link, or false if there is none.
func (n *Node) UplinkReport() (r fleet.Report, ok bool) {
	if link := n.uplink.Load(); link != nil && link.Fleet != nil {
		r = link.Fleet()
	}
	if len(r.Edges) == 0 {
		return fleet.Report{}, false
	}
	r.Acks = n.acks()
	r.Judge()
	return r, true
}

// siteReport returns [fleet.Report.Uplink].
func (n *Node) siteReport() *fleet.Report {
	if n.takesEdges() {
		if r, ok := n.UplinkReport(); ok {
			return &r
		}
	}
	return nil
}

// Hub describes this server and the other nodes of its cluster. It leaves the result's streams and
// history empty.
func (n *Node) Hub() fleet.Hub {
	nodes := []fleet.Node{n.Self()}
	if n.cluster != nil {
		nodes = append(nodes, n.cluster.Peers()...)
	}
	return fleet.Hub{Name: nodes[0].Name, Version: Version, Started: n.Started(), History: []*int64{}, Streams: []fleet.Stream{}, Nodes: nodes}
}

// FeatureStatus returns a status that has only what [Hooks.Describe] adds. It does not wait.
func (n *Node) FeatureStatus() (st admin.Status) {
	n.describeFeatures(&st)
	return st
}

func (n *Node) describeFeatures(st *admin.Status) {
	if n.hooks.Describe != nil {
		n.hooks.Describe(st)
	}
}

// Self describes this server, with the first reason why it does not serve. It asks no other node.
func (n *Node) Self() fleet.Node {
	var list health.List
	if n.Engine != nil {
		list = admin.StoreFaults(n.Engine).Conditions()
	}
	if e := n.Edges(); e != nil && e.Err() != nil {
		list.Add(health.EdgePortDown.New("%v", e.Err()))
	}
	if n.cluster != nil && n.Engine != nil {
		if err := n.cluster.Health(); err != nil {
			list.Add(health.NodeUnready.New("%v", err))
		}
	}
	self := fleet.Node{Name: n.Broker.Name(), Version: Version, Free: n.Disk().Free, Well: len(list) == 0}
	if !self.Well {
		self.Trouble = list[0].Text
	}
	return self
}

// Started returns the time at which the node started.
func (n *Node) Started() time.Time { return time.Now().Add(-time.Since(n.start)) } // derived from the current clock, which may have been corrected since the start

// Disk describes the space on the store's file system.
func (n *Node) Disk() fleet.Disk {
	if n.Engine == nil {
		return fleet.Disk{Free: -1}
	}
	s := n.Engine.Space()
	return fleet.Disk{Free: s.Free, Size: n.Machine().Disk.Size(n.storeDir()), Full: s.Full, Limit: n.Engine.ExceededLimit()}
}
