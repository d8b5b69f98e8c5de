package app

import (
	"fmt"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/link"
)

// FleetReporter is a Link that reports the health of edges. A hub reports all its edges, and an
// edge reports itself.
type FleetReporter interface{ Fleet() fleet.Report }

// Fleet returns the health of the edges, each with its state and advice for the operator. It
// returns false if the node has no link that reports on edges.
func (n *Node) Fleet() (fleet.Report, bool) {
	f, ok := n.currentLink().(FleetReporter)
	if !ok {
		return fleet.Report{}, false
	}
	r := f.Fleet()
	r.Judge()
	return r, true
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

// Self describes this server, including its most serious problem.
func (n *Node) Self() fleet.Node {
	self := fleet.Node{Name: n.Broker.Name(), Version: Version, Free: n.Disk().Free, Trouble: n.storeTrouble()}
	if e := n.edges(); e != nil && self.Trouble == "" {
		if err := e.Err(); err != nil {
			self.Trouble = err.Error()
		}
	}
	if n.cluster != nil && n.Engine != nil && self.Trouble == "" {
		if err := n.cluster.Health(); err != nil {
			self.Trouble = err.Error()
		}
	}
	self.Well = self.Trouble == ""
	return self
}

// storeTrouble returns the store's most serious problem, or "".
func (n *Node) storeTrouble() string {
	if n.Engine == nil {
		return ""
	}
	switch offline, limit := n.Engine.OfflineStreams(), n.Engine.ExceededLimit(); {
	case len(offline) > 0:
		return fmt.Sprintf("stream %s is offline: %s", offline[0].Name, offline[0].Reason)
	case n.Engine.Space().Full:
		return "its disk is full: messages are refused until there is room"
	case limit != "":
		return "its streams have reached " + limit + ": messages are refused until it is raised"
	}
	return ""
}

// Started returns the time at which the node started.
func (n *Node) Started() time.Time { return time.Now().Add(-time.Since(n.start)) } // derived from the current clock, which may have been corrected since the start

// Disk describes the space on the store's file system.
func (n *Node) Disk() fleet.Disk {
	if n.Engine == nil {
		return fleet.Disk{Free: -1}
	}
	s := n.Engine.Space()
	return fleet.Disk{Free: s.Free, Size: diskSize(n.storeDir()), Full: s.Full, Limit: n.Engine.ExceededLimit()}
}

// Fleet implements [FleetReporter].
func (u uplink) Fleet() fleet.Report {
	st, e, live := u.Status(), u.Edge.Fleet(), u.live.Status()
	e.BytesSent, e.BytesReceived = u.meter.Traffic()
	e.Domain, e.DomainRefused = live.Domain, live.DomainRefused
	return u.node.edgeReport(&st, e)
}

// Fleet implements [FleetReporter].
func (u noUplink) Fleet() fleet.Report {
	st := u.status()
	e := st.Fleet(time.Now())
	e.Disk = u.node.Disk()
	return u.node.edgeReport(st, e)
}

// edgeReport builds the report in which an edge describes itself.
func (n *Node) edgeReport(st *link.EdgeStatus, e fleet.Edge) fleet.Report {
	e.MQTTLoss = n.mqttLoss()
	e.Name, e.Version, e.Plan = n.nameAtHub(st.EdgeID), Version, n.planStatus()
	return fleet.Report{
		Time: time.Now(), Here: e.Name, Edges: []fleet.Edge{e},
		Hub: fleet.Hub{Name: st.HubName, Version: st.HubVersion, History: []*int64{}, Streams: []fleet.Stream{}, Nodes: []fleet.Node{}},
	}
}
