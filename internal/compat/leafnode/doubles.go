package leafnode

import (
	"fmt"
	"strings"
	"time"

	"petiole/internal/access/guard"
	"petiole/internal/broker"
)

// An export's mark lets the hub store a message once. A nats-server in between drops the mark. A message that
// an exported stream copies later gets none, because the copy may yet leave it out. The edge knows that such a
// message takes two ways, and only the hub knows whether its stream takes both. So the edge sends samples.

// sampleEvery is the minimum interval between a connection's samples.
const sampleEvery = 10 * time.Second

// sampleExport names the subject of m and its exports to the edge's hub, if that may get m twice.
func (c *conn) sampleExport(m *broker.LeafMsg) {
	if !c.reachesHub.Load() || len(m.To) > 0 {
		return
	}
	o, now, before := c.s.options(), int64(time.Since(c.about.Start)+sampleEvery), c.lastSample.Load()
	if o.CopyTargets == nil || now-before < int64(sampleEvery) {
		return
	}
	streams := o.CopyTargets(c.about.Account, m.Subject)
	if m.Exported && !c.toHub.Load() {
		streams = append(streams, o.ExportTargets(c.about.Account, m.Subject)...)
	}
	if len(streams) == 0 || !c.lastSample.CompareAndSwap(before, now) {
		return
	}
	to, sample := guard.OwnHubPrefix+c.s.broker.ID(), string(m.Subject)+" "+strings.Join(streams, " ")
	if c.rights.send.Permits([]byte(to), "") && c.tooLarge(len(sample)) == "" {
		c.send(fmt.Appendf(nil, "LMSG %s %d\r\n%s\r\n", to, len(sample), sample))
	}
}

// onSample reports a stream that takes the subject of a sample, and is the target of one of its exports.
func (c *conn) onSample(sample []byte) {
	subj, streams, _ := strings.Cut(string(sample), " ")
	for stream := range strings.FieldsSeq(streams) {
		if !c.streamTakes(stream, []byte(subj)) {
			continue
		}
		c.s.doubled.report(stream)
		if c.mayWarn(&c.lastWarn) {
			c.log.Warn("a stream stores messages twice, from an edge's export and from its remote; put their subjects into the remote's deny_exports",
				"stream", stream, "subject", subj[:min(len(subj), 256)])
		}
	}
}

// StoresTwice names a stream that has recently got a message through an export and a leaf node, or returns "".
func (s *Server) StoresTwice() string { return s.doubled.recent() }
