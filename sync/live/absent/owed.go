package absent

import (
	"petiole/internal/fleet/plan"
	"petiole/sync/live/retained"
)

// Owed is what a node passes on to the node that an edge has returned to.
type Owed struct {
	Missed  []retained.MissedTopic `json:"missed,omitempty"`
	Cleared [][]byte               `json:"cleared,omitempty"`
	Drops   []Drops                `json:"drops,omitempty"`
}

// Drops are an entry's drops that no connection has counted.
type Drops struct {
	Entry plan.Live `json:"entry"`
	Count uint64    `json:"count"`
	Last  int64     `json:"last"`
}

// TakeOwed returns and forgets what this node owes the edge.
func (a *Counter) TakeOwed() Owed {
	o := Owed{Missed: a.missed.Take()}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.collect()
	o.Drops, a.unseen = a.unseen, nil
	if edge := a.peer.Edge; edge != nil {
		for _, subject := range a.hub.o.Retained.Clearings(a.peer.Account, edge.Up) {
			o.Cleared = append(o.Cleared, []byte(subject))
		}
	}
	return o
}

// Adopt takes over what another node has owed the edge. The link must be open.
func (c *Conn) Adopt(o *Owed) {
	a, l := c.counter, c.link
	for _, t := range o.Missed {
		if !a.missed.Adopt(t) {
			a.hub.o.Total.LoseMissed()
		}
	}
	for _, subject := range o.Cleared {
		a.hub.o.Retained.AddClearing(l.Leaf().Account().Name(), string(subject))
	}
	if len(o.Drops) == 0 {
		return
	}
	l.Lock()
	defer l.Unlock()
	a.mu.Lock()
	a.unseen = append(a.unseen, o.Drops...)
	a.mu.Unlock()
	c.Update()
}
