package broker

import "petiole/internal/nats/wire"

// onPub handles PUB and HPUB. It checks the message, sends +OK or -ERR as needed, and routes the
// message.
func (c *client) onPub(ev *wire.Event) {
	if ev.HasHdr && !c.headers.Load() {
		c.fail(wire.ErrHeaders)
		return
	}
	v := c.checkPublish(ev)
	if c.sending.stamps && len(ev.Header)+len(ev.Data) > c.lim.Payload {
		c.log.Warn("a message exceeds max_payload with its sender's headers; raise max_payload", "addr", c.addr())
		c.fail(wire.ErrMaxPayload)
		return
	}
	if c.pedantic && v.entry != nil && v.entry.Note&noteLiteral == 0 && v.trace == nil {
		c.sendErrSoon(wire.ErrPublishSubject.Error()) // only a warning: the message is still published
	}
	if v.denied() {
		c.violation(v.violation(ev))
	} else {
		c.ok()
	}
	c.finishPublish(ev, v)
}
