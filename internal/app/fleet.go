package app

import (
	"fmt"
	"time"

	"petiole/internal/fleet"
)

// Fleet returns the health of the edges, each with its state and advice for the operator. It
// returns false if neither the node's link nor another node of its cluster reports on edges.
func (n *Node) Fleet() (r fleet.Report, ok bool) {
	if link := n.link.Load(); link != nil && link.Fleet != nil {
		r, ok = link.Fleet(), true
	} else if n.cluster != nil && n.Config().Edges == nil {
		r, ok = n.cluster.Fleet()
	}
	if !ok {
		return fleet.Report{}, false
	}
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

// Sinks describes the sinks of a hub.
func (n *Node) Sinks() []fleet.Sink {
	if n.hooks.Sinks == nil {
		return nil
	}
	return n.hooks.Sinks()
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
	if err := n.Engine.CheckDir(); err != nil {
		return err.Error()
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
	return fleet.Disk{Free: s.Free, Size: n.Machine().Disk.Size(n.storeDir()), Full: s.Full, Limit: n.Engine.ExceededLimit()}
}
