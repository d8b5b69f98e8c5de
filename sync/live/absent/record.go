package absent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
)

// Record is what an end keeps of the peer's last connection.
type Record struct {
	Account string     `json:"account"`
	Entries []Interest `json:"entries"`
	Edge    *Edge      `json:"edge,omitempty"`  // nil at an edge
	Owner   *ownership `json:"owner,omitempty"` // nil outside a cluster
}

// Interest has the peer's subscriptions under one entry, as this end's broker sees them.
type Interest struct {
	Entry plan.Live         `json:"entry"`
	Items []broker.Interest `json:"items"`
	// Retains is set if the entry keeps retained messages current.
	Retains bool `json:"retains,omitempty"`

	Tally *traffic.CounterTree `json:"-"`
}

// Edge is what a hub needs to count for an edge without its connection.
type Edge struct {
	Account string    `json:"account,omitempty"` // as in its identity
	Key     string    `json:"key"`
	Name    string    `json:"name"`
	Deny    []string  `json:"deny,omitempty"`
	Up      []string  `json:"up,omitempty"`   // the subjects at the hub on which its retained messages arrive
	Since   time.Time `json:"since,omitzero"` // the first start of the node that the edge was absent at
}

// ownership orders the records of an edge. Later subscriptions win, and then later adoptions.
type ownership struct {
	Saved     int64  `json:"saved"` // in Unix nanoseconds
	Adoptions int    `json:"adoptions,omitempty"`
	Node      string `json:"node"`
}

// owner returns the zero value for a record that a single hub has written.
func (s *Record) owner() ownership { return *cmp.Or(s.Owner, &ownership{}) }

func (o ownership) beats(other ownership) bool {
	return cmp.Or(cmp.Compare(o.Saved, other.Saved), cmp.Compare(o.Adoptions, other.Adoptions), cmp.Compare(other.Node, o.Node)) > 0
}

// isEmpty reports whether the record only cancels earlier ones.
func (s *Record) isEmpty() bool { return s.Edge == nil || len(s.Entries)+len(s.Edge.Up) == 0 }

func (s *Record) device() traffic.Device {
	return traffic.Device{Account: s.Edge.Account, Key: s.Edge.Key}
}

// wants reports whether the peer has a subscription that overlaps subj.
func (s *Record) wants(subj string) bool {
	return slices.ContainsFunc(s.Entries, func(in Interest) bool {
		return slices.ContainsFunc(in.Items, func(item broker.Interest) bool { return subject.Overlaps(item.Subject, subj) })
	})
}

// recordKey returns the edge's key in edgesBucket, which is also the prefix of its keys in missedBucket.
func recordKey(d traffic.Device) string { return fmt.Sprintf("%x:%s/", d.Account, d.Key) }
