package cli

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/node/ops/admin"
)

// maxLeafRows is the number of leaf nodes that a status lists as text.
const maxLeafRows = 20

// writeLeafNodes prints the connections to nats-servers.
func writeLeafNodes(row func(name, format string, args ...any), l *admin.LeafNodes) {
	for i := range l.Remotes {
		row("remote", "%s", l.Remotes[i].Text())
	}
	for _, cause := range slices.Sorted(maps.Keys(l.Dropped)) {
		if n := l.Dropped[cause]; n > 0 {
			row("leaf drops", "%d messages dropped as %s; the log has details", n, cause)
		}
	}
	for _, x := range l.Excluded[:min(len(l.Excluded), maxLeafRows)] {
		row("leaf node", "%s", x.Text())
	}
	if l.URL == "" {
		return
	}
	row("leaf nodes", "%s, %d connected", l.URL, len(l.Connections))
	for _, c := range l.Connections[:min(len(l.Connections), maxLeafRows)] {
		row("leaf node", "%s at %s, connected%s for %s, round trip %s, %d in, %d out", escape.Line(c.Name), c.Addr, toAccount(c.Account),
			time.Since(c.Since).Round(time.Second), c.RTT.Round(10*time.Microsecond), c.InMsgs, c.OutMsgs)
	}
	if more := len(l.Connections) - maxLeafRows; more > 0 {
		row("", "and %d more, which --json lists", more)
	}
}
