package cluster

import (
	"petiole/hub/meta"
	"petiole/internal/jetstream/command"
)

// Upgrade makes a node the next version of the program, which has introduced a kind of command.
func (o *Options) Upgrade(added command.Kind) {
	o.protocol = protocol{meta.Version + 1, func(head []byte) int {
		if command.KindOf(head) == added {
			return meta.Version + 1
		}
		return commandVersion(head)
	}}
}

// Downgrade makes a node the oldest version of the program that this one works with.
func (o *Options) Downgrade() { o.protocol = protocol{oldestVersion, commandVersion} }
