package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// foundingGrace is how long a node that is the only configured founder waits for other nodes before
// it founds a new cluster. It covers several reconnect attempts of those nodes.
const foundingGrace = time.Second

// MeshStarted tells the node that other nodes can connect from now on. A node that is the only
// configured founder then waits foundingGrace for them before it founds a cluster, unless it has no
// listener for routes.
func (n *Node) MeshStarted() {
	end := time.Now()
	if n.net.mesh.Load().Addr() != nil {
		end = end.Add(foundingGrace)
	}
	n.graceEnd.Store(&end)
	n.changes.raise()
}

// inFoundingGrace reports whether the only founder must still wait before it founds a cluster. The
// node may belong to an existing cluster and merely have a new, empty disk. It can learn that only
// from members that connect to it.
func (n *Node) inFoundingGrace() bool {
	witness := func(name string) bool { return name != n.o.Name && n.dir.contact(name).trusted() }
	end := n.graceEnd.Load()
	return (end == nil || time.Now().Before(*end)) && !slices.ContainsFunc(n.dir.own().Founders, witness)
}

// SetNodes replaces [Options.Nodes]. That matters only until this node belongs to a cluster.
func (n *Node) SetNodes(names []string) {
	n.founders.Store(&names)
	n.changes.raise()
}

// announceFounders tells the other nodes, through this node's nodeInfo, which nodes it expects to
// found the cluster. It does so only while this node belongs to no cluster.
func (n *Node) announceFounders() {
	if n.dir.own().Cluster != "" {
		return
	}
	names := slices.Clone(*cmp.Or(n.founders.Load(), &n.o.Nodes))
	if len(names) == 0 {
		if reached, all := n.net.mesh.Load().RouteNames(); all && len(reached) > 0 {
			names = append(slices.Clone(reached), n.o.Name)
		}
	}
	slices.Sort(names)
	n.dir.edit(func(c *nodeInfo) { c.Founders = slices.Compact(names) })
}

// foundingObstacle returns the reason why a node without a cluster must not found one, or "". The
// first founder with JetStream founds the cluster, once all founders are connected and have the
// same list of founders.
func foundingObstacle(self string, contacts []contact) string {
	var names []string
	byName := map[string]contact{}
	for _, c := range contacts {
		if c.Cluster != "" {
			return fmt.Sprintf("node %s belongs to a cluster, whose meta leader has to admit this node; "+
				"if there is none, `hub status` on %[1]s says whether to start nodes or to run `hub recover`", c.name)
		}
		names, byName[c.name] = append(names, c.name), c
	}
	remedy := fmt.Sprintf("name all nodes in every node's cluster block, such as: nodes: [%s]", strings.Join(names, ", "))
	founders := byName[self].Founders
	if len(founders) == 0 {
		return "the routes do not reach all other nodes; start them, or " + remedy
	}
	first := ""
	for _, name := range founders {
		switch c, ok := byName[name]; {
		case !ok:
			return fmt.Sprintf("founder %s is not connected; start it, and check its server_name and routes", name)
		case c.refusalReason != "":
			return fmt.Sprintf("founder %s is refused: %s", name, c.refusalReason)
		case !slices.Equal(c.Founders, founders):
			return fmt.Sprintf("node %s takes %v for the founders and this node %v; %s", name, c.Founders, founders, remedy)
		case first == "" && c.trusted():
			first = name
		}
	}
	for _, c := range contacts {
		// Node c cannot found a cluster of its own if one of its founders is also a founder of this
		// node, or has a different list of founders.
		dissents := func(name string) bool {
			list := byName[name].Founders
			return slices.Contains(founders, name) || len(list) > 0 && !slices.Equal(list, c.Founders)
		}
		if len(c.Founders) > 0 && !slices.ContainsFunc(c.Founders, dissents) {
			return fmt.Sprintf("node %s would found a second cluster of %v; %s", c.name, c.Founders, remedy)
		}
	}
	switch first {
	case self:
		return ""
	case "":
		return "no founder has JetStream; " + remedy
	}
	return fmt.Sprintf("node %s is about to found the cluster", first)
}
