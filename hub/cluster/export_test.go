package cluster

import (
	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/command"
)

// Upgrade makes a node behave like a future version of the program, one that has introduced the
// given kind of command.
func (o *Options) Upgrade(added command.Kind) {
	o.protocol = protocol{meta.Version + 1, func(head []byte) int {
		if command.KindOf(head) == added {
			return meta.Version + 1
		}
		return commandVersion(head)
	}}
}
