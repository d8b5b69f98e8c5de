package plan

import (
	"fmt"
	"slices"
	"strings"
)

// Cluster has the facts by which a clustered site refuses entries of its plan. Its link moves from node to node,
// so it runs nothing whose state only one node would have. A nil Cluster refuses nothing.
type Cluster struct {
	Retains  bool     // it serves MQTT, and so has retained messages
	Exported []string // the subjects of its exported streams
	Relayed  []string // the subjects that its edges export to those streams, if subscribers get them too
}

// ClusterDeniesNothing says why a clustered site has no `link { deny }`.
const ClusterDeniesNothing = "a cluster exports only whole streams, and `deny` forbids all of those"

func (c *Cluster) refusesExport(x Export) string {
	switch {
	case c == nil:
	case x.Reduce != "":
		return "a cluster runs no rules: put the rule on the edges below it"
	case x.Stream == "":
		return fmt.Sprintf("a cluster exports whole streams: create one on %s with --replicas 3, and export it by name", strings.Join(x.Subjects, ","))
	}
	return ""
}

func (c *Cluster) refusesImport(i Import) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("a cluster keeps no imports: grant --read %s, and mirror it from the domain hub", i.Stream)
}

func (c *Cluster) refusesLive(l Live) string {
	if c == nil {
		return ""
	}
	// Routes do not say that a message is exported, or comes from head office, so it would be stored twice.
	exported, remedy := c.Exported, "use other subjects"
	if l.IsUp() {
		exported, remedy = slices.Concat(exported, c.Relayed), remedy+", or replace the entry with `deliver` at head office"
	}
	if i := slices.IndexFunc(exported, func(s string) bool { return Overlaps(l.Subject(), s) }); i >= 0 {
		return fmt.Sprintf("a cluster's link does not carry live messages on %q, which it exports: %s", exported[i], remedy)
	}
	if c.Retains && !l.NoRetain {
		return "a cluster's link does not carry retained messages: set the entry with --no-retain, or with no_retain in the fleet file"
	}
	return ""
}

func (c *Cluster) refusesAPI(key string) string {
	if c == nil {
		return ""
	}
	return "a cluster's link does not carry " + key + ": switch it off, and connect those clients to the other end directly"
}
