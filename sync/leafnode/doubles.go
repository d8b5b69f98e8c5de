package leafnode

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// An export's mark lets the hub store a message once. A nats-server in between drops the mark. A message that
// an exported stream copies later gets none, because the copy may yet leave it out. The edge knows that such a
// message takes two ways, and only the hub knows whether its stream takes both. So the edge sends samples.

// sampleEvery is the minimum interval between a connection's samples.
const sampleEvery = 10 * time.Second

// sampleExport names the subject of m and its exports to the edge's hub, if that may get m twice.
func (c *conn) sampleExport(m *broker.LeafMsg) {
	o := c.s.options()
	switch {
	case o.CopyTargets == nil, len(m.To) > 0:
	case c.reachesHub.Load():
		c.sample(m.Subject, func() []string {
			streams := o.CopyTargets(c.about.Account, m.Subject)
			if m.Exported && !c.toHub.Load() {
				streams = append(streams, o.ExportTargets(c.about.Account, m.Subject)...)
			}
			return streams
		})
	case m.Exported && c.origins && c.remote != nil:
		c.remote.unmarked.keep(m.Subject, o.ExportTargets(c.about.Account, m.Subject))
	}
}

// sample sends a sample if one is due, and if there are targets.
func (c *conn) sample(subj []byte, targets func() []string) {
	now, before := int64(time.Since(c.about.Start)+sampleEvery), c.lastSample.Load()
	if now-before < int64(sampleEvery) {
		return
	}
	if streams := targets(); len(streams) > 0 && c.lastSample.CompareAndSwap(before, now) {
		c.sendSample(string(subj), strings.Join(streams, " "))
	}
}

func (c *conn) sendSample(subj, streams string) {
	to, sample := guard.OwnHubPrefix+c.s.broker.ID(), subj+" "+streams
	if c.rights.send.Permits([]byte(to), "") && c.tooLarge(len(sample)) == "" {
		c.send(fmt.Appendf(nil, "LMSG %s %d\r\n%s\r\n", to, len(sample), sample))
	}
}

// keptSamples stand for the exported messages that a remote has carried before the link was up. They had
// no mark, because the edge could not know yet whether the peer is its hub.
type keptSamples struct {
	mu       sync.Mutex
	subjects map[string]string // by the names of the target streams
}

func (k *keptSamples) keep(subj []byte, streams []string) {
	key := strings.Join(streams, " ")
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.subjects == nil {
		k.subjects = map[string]string{}
	}
	if key != "" && k.subjects[key] == "" {
		k.subjects[key] = string(subj)
	}
}

func (k *keptSamples) take() (subjects map[string]string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	subjects, k.subjects = k.subjects, nil
	return subjects
}

// onOwnHub handles the subscription by which the edge recognizes a way to its hub.
func (c *conn) onOwnHub() {
	c.toHub.Store(c.origins) // a nats-server in between may pass on only some subjects
	c.reachesHub.Store(true)
	if c.remote == nil {
		return
	}
	for streams, subj := range c.remote.unmarked.take() {
		c.sendSample(subj, streams)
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
			c.log.Warn("a stream stores messages twice, from an edge's export and from its remote; put their subjects into the remote's deny_exports and deny_imports",
				"stream", stream, "subject", subj[:min(len(subj), 256)])
		}
	}
}

// StoresTwice names a stream that has recently got a message through an export and a leaf node, or returns "".
func (s *Server) StoresTwice() string { return s.doubled.recent() }
