package cluster

import (
	"petiole/hub/group"
	"petiole/hub/meta"
	"petiole/internal/jetstream/command"
	"petiole/storage/replication"
)

// oldestVersion is the lowest [meta.Version] that this program works with.
const oldestVersion = 1

// protocol is the version that a program knows, and the version that each stream command needs.
type protocol struct {
	version int
	needs   func(head []byte) int
}

// commandVersion returns the version that introduced a stream's command, given its first part.
// A kind that is not listed here is never proposed.
func commandVersion(head []byte) int {
	switch k := command.KindOf(head); {
	case k >= command.KindPublish && k <= command.KindAnnotated,
		k >= command.KindConsumerCreate && k <= command.KindConsumerState:
		return 1
	case k == command.KindRules:
		return 2
	default:
		return meta.Version + 1
	}
}

// commonVersion returns the version for the meta leader's next command. Connected nodes count before
// they are members, so a new cluster begins at the version of its oldest founder.
func (n *Node) commonVersion() int {
	s := n.State()
	version := s.CommonVersion(n.o.protocol.version)
	for _, c := range n.dir.contacts() {
		if c.trusted() && c.Version >= s.Version { // an older one stays out in any case
			version = min(version, c.Version)
		}
	}
	return version
}

// versionGate is a stream's log that takes only commands that all members of the cluster know. Commands
// only raise the version in force, so a stale meta state errs on the safe side.
type versionGate struct {
	*group.Group
	n *Node
}

func (g *versionGate) Propose(term uint64, class replication.Class, tag any, parts ...[]byte) error {
	// Commands that every program knows need no meta state.
	if v := g.n.o.protocol.needs(parts[0]); v > oldestVersion {
		if err := g.n.State().Require(v); err != nil {
			return err
		}
	}
	return g.Group.Propose(term, class, tag, parts...)
}
