package app

import (
	"cmp"
	"time"

	"petiole/internal/protocol/network"
	"petiole/storage/vfs"
)

// Machine is what a node runs on. A simulation sets its fields. The zero value is the real machine.
type Machine struct {
	// Disk holds the logs and the small files of the store. Databases are always real files.
	Disk    vfs.FS
	Network network.Network
	// Now is the engine's clock. It must include a monotonic reading.
	Now func() time.Time
}

// Machine returns what the node runs on. No field is nil.
func (n *Node) Machine() Machine {
	m := n.program.Machine
	m.Disk, m.Network = cmp.Or(m.Disk, vfs.OS), network.Or(m.Network)
	if m.Now == nil {
		m.Now = time.Now
	}
	return m
}
