package leafnode

import (
	"sync/atomic"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// warnEvery limits the warnings about one connection's dropped messages of one cause.
const warnEvery = time.Minute

// cause is why a message was dropped, in either direction.
type cause uint8

const (
	causeDenied     cause = iota // the permissions forbid the subject
	causeReserved                // the subject or the reply subject is reserved
	causeTooLarge                // the message exceeds max_payload
	causeMalformed               // a subject is invalid or too long
	causeForeignAck              // an acknowledgement may be for another server's consumer
	causeClosed                  // the connection ended before the message was written
	causes
)

var causeNames = [causes]string{"denied", "reserved", "too_large", "malformed", "foreign_ack", "closed"}

// Drops counts dropped messages by cause.
type Drops [causes]uint64

// Total returns the number of dropped messages.
func (d Drops) Total() (n uint64) {
	for _, count := range d {
		n += count
	}
	return n
}

// ByCause returns the counts under the names that operators see.
func (d Drops) ByCause() map[string]uint64 {
	m := make(map[string]uint64, len(d))
	for i, n := range d {
		m[causeNames[i]] = n
	}
	return m
}

// dropCounter counts one connection's drops of one cause.
type dropCounter struct {
	n        atomic.Uint64
	lastWarn atomic.Int64
}

// drop counts a message that is dropped, and warns unless it has just done so for that cause.
func (c *conn) drop(why cause, msg string, subj []byte, reason string) {
	d := &c.drops[why]
	if n := d.n.Add(1); c.mayWarn(&d.lastWarn) {
		c.log.Warn(msg, "subject", string(subj[:min(len(subj), 256)]), "reason", reason, "cause", causeNames[why], "so_far", n)
	}
}

// mayWarn reports whether warnEvery has passed since the warning that last records.
func (c *conn) mayWarn(last *atomic.Int64) bool {
	now, before := int64(time.Since(c.about.Start)+warnEvery), last.Load()
	return now-before >= int64(warnEvery) && last.CompareAndSwap(before, now)
}

func (c *conn) dropInbound(why cause, subj []byte, reason string) {
	c.drop(why, "message from a leaf node dropped", subj, reason)
}

func (c *conn) dropOutbound(why cause, subj []byte, reason string) {
	c.drop(why, "message for a leaf node dropped", subj, reason)
}

// onVerdict counts a message of the peer if the broker has refused it.
func (c *conn) onVerdict(v broker.Verdict, subj []byte) {
	switch v {
	case broker.DeniedSubject: // admits has checked the subject itself
		if guard.Classify(subj).ServersOnly() {
			c.dropInbound(causeReserved, subj, v.String())
		} else {
			c.dropInbound(causeDenied, subj, v.String())
		}
	case broker.DeniedReply:
		c.dropInbound(causeReserved, subj, v.String())
	case broker.Malformed:
		c.dropInbound(causeMalformed, subj, v.String())
	case broker.TooLarge:
		c.dropInbound(causeTooLarge, subj, v.String()+"; raise it here, or lower it at the peer")
	default:
	}
}

// onRefused implements [broker.LeafNode.Refused]. A message that the peer may not get is no drop: the
// peer's wildcard is only wider than its permission.
func (c *conn) onRefused(subj []byte, reason string) {
	switch reason {
	case refusedReply, refusedNoClient:
		c.dropOutbound(causeReserved, subj, reason)
	case refusedRollup:
		c.dropOutbound(causeDenied, subj, reason)
	case refusedDraining:
		c.dropOutbound(causeClosed, subj, reason)
	case refusedTooLong:
		c.dropOutbound(causeMalformed, subj, reason)
	}
}
