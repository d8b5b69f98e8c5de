package broker

import "slices"

// GroupsServedHere returns the queue groups of which a member on this server gets m. A handler that has
// claimed m for the hub passes them on as [LeafMsg.Served]. It runs before the groups get m, so this function
// foresees the choice of [Publisher.deliverGroup].
func (m *Msg) GroupsServedHere() (groups []string) {
	p := m.pub.parent
	e := m.pub.cache.Lookup(p.to)
	connected := func(d destination) bool { return !isStandby(d) && p.mayGet(d) }
	for _, g := range e.Queues {
		if QueueName(g.Name) != g.Name || p.skipsGroup(g.Name) {
			continue
		}
		leaves := findGroup(e, leafGroup, g.Name)
		queues := hasQoS(p.hdr) && (leaves == nil || !slices.ContainsFunc(leaves.Members, connected)) // absent sessions come last
		if slices.ContainsFunc(g.Members, connected) || queues && slices.ContainsFunc(g.Members, p.mayGet) {
			groups = append(groups, g.Name)
		}
	}
	return groups
}

// mayGet reports whether the settings of a group's member let it get the current message.
func (p *Publisher) mayGet(d destination) bool {
	if s, ok := d.(*clientSub); ok && s.foreign == nil {
		return (s.c != p.client || s.c.echo) && (!s.filter.Load() || !s.c.perms.Load().withholds(p, s.queue))
	}
	return mayRead(d, p.to)
}
