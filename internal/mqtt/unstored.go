package mqtt

import (
	"time"

	"petiole/internal/fleet/unstored"
	"petiole/internal/mqtt/packet"
)

// listUnstored passes a finished message to [Options.Unstored], unless a stream has it. The acknowledgement may
// then have to wait. The caller holds q.mu.
func (q *ackQueue) listUnstored(p *publication, subj []byte) {
	c, cause := q.c, p.unstored
	p.unstored = ""
	acknowledged := !p.reason.Failed() || c.version != packet.V5
	if cause == "" || c.opts.Unstored == nil || isBridgeState(subj) {
		return
	}
	key := unstored.Key{Account: c.acc.Name(), Subject: string(subj), Cause: cause, Acknowledged: acknowledged}
	p.listing = c.opts.Unstored(unstored.One(key, c.id, time.Now()), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		p.listing = false
		q.sendDue()
	})
}
