package member

import "slices"

// Leaf nodes with different logins may join different nodes, because two shops may have given their clusters
// the same name. If they are one cluster, its messages return to it. The protocol does not say which is
// true, so the nodes only report the cluster.

// leafGroup is the servers of a leaf cluster that have joined a node with one login.
type leafGroup struct {
	leafCluster
	User    string   `json:"user,omitempty"`
	Domain  string   `json:"domain,omitempty"`
	Servers []string `json:"servers"`
}

type leafCluster struct {
	Account       string `json:"account"`
	Cluster       string `json:"cluster"`
	RemoteAccount string `json:"remote_account,omitempty"`
}

// mayShareCluster reports whether two groups with the same leafCluster may be one cluster under two logins.
// A cluster has one JetStream domain, and its servers' names differ.
func (g *leafGroup) mayShareCluster(other *leafGroup) bool {
	twoDomains := g.Domain != "" && other.Domain != "" && g.Domain != other.Domain
	namesakes := slices.ContainsFunc(g.Servers, func(name string) bool { return slices.Contains(other.Servers, name) })
	return g.User != other.User && !twoDomains && !namesakes
}

// groups returns the clustered leaf nodes that this node serves.
func (l *Leafs) groups() (list []leafGroup) {
	l.mu.Lock()
	defer l.mu.Unlock()
	index := map[string]int{}
	for c := range l.claims {
		if !c.granted || c.Cluster == "" {
			continue
		}
		if _, ok := index[c.key]; !ok {
			index[c.key] = len(list)
			list = append(list, leafGroup{leafCluster: leafCluster{c.Account, c.Cluster, c.RemoteAccount}, User: c.User})
		}
		g := &list[index[c.key]]
		g.Servers = append(g.Servers, c.Name)
		g.Domain = max(g.Domain, c.Domain) // a server without JetStream has none
	}
	return list
}

// splitClusters returns the sorted names of the leaf clusters that may have servers both here and at another node.
func splitClusters(own []leafGroup, others map[string]leafState) (names []string) {
	here := map[leafCluster][]*leafGroup{}
	for i, g := range own {
		here[g.leafCluster] = append(here[g.leafCluster], &own[i])
	}
	for _, st := range others {
		for _, g := range st.Groups {
			if slices.ContainsFunc(here[g.leafCluster], g.mayShareCluster) {
				names = append(names, g.Cluster)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Split names the leaf clusters whose servers seem to have joined this node and another, with different logins.
func (l *Leafs) Split() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.split
}
