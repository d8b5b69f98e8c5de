package accounts

// CycleDetector finds imports that would make messages loop, while accounts are added and changed
// one at a time. The zero value is ready for use.
type CycleDetector struct {
	graph graph
	edges map[string][]*edge // by the importing account
}

// Forget removes the imports of the account.
func (c *CycleDetector) Forget(account string) {
	for _, e := range c.edges[account] {
		c.graph.remove(e)
	}
	delete(c.edges, account)
}

// Add adds an import of the account, with its route r. If that would create a cycle, Add returns
// the accounts on the cycle and does not add the import.
func (c *CycleDetector) Add(account string, im *Import, r *Route) (cycle []string) {
	if c.graph == nil {
		c.graph, c.edges = make(graph), make(map[string][]*edge)
	}
	e := &edge{Route: r, service: im.Service}
	cycle = c.graph.add(e)
	if cycle == nil {
		c.edges[account] = append(c.edges[account], e)
	}
	return cycle
}
