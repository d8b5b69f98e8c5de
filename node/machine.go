package node

import (
	"cmp"
	"time"

	"petiole/internal/base/network"
	"petiole/storage/vfs"
)

// Machine is what a node runs on. A simulation sets its fields. The zero value is the real machine.
type Machine struct {
	Disk    vfs.Disk
	Network network.Network
	// Now is the engine's clock. It must include a monotonic reading.
	Now func() time.Time
}

// Machine returns what the node runs on. No field is nil.
func (n *Node) Machine() Machine { return n.program.Machine.WithDefaults() }

// WithDefaults returns m with the real machine's parts in place of nil.
func (m Machine) WithDefaults() Machine {
	m.Disk, m.Network = cmp.Or(m.Disk, vfs.OSDisk), network.Or(m.Network)
	if m.Now == nil {
		m.Now = time.Now
	}
	return m
}
