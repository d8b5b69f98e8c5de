package broker

import "petiole/internal/protocol/wire"

// onPub handles PUB and HPUB. It checks the message, sends +OK or -ERR as needed, and routes the
// message.
func (c *client) onPub(ev *wire.Event) {
	if ev.HasHdr && !c.headers.Load() {
		c.fail(wire.ErrHeaders)
		return
	}
	v := c.checkPublish(ev)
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
