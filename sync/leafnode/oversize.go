package leafnode

// A nats-server closes the connection when it gets a message above its max_payload. One that dials does
// not tell that limit. So it gets every message until it complains, and then none above this server's limit.

// maxStrictPeers limits the peers whose complaint a server remembers.
const maxStrictPeers = 4096

// onPayloadViolation remembers that the peer has refused a message for its size.
func (c *conn) onPayloadViolation() {
	c.s.oversize.report(c.about.Name)
	c.s.strict.Lock()
	defer c.s.strict.Unlock()
	if n := len(c.s.strict.ids); n == 0 || n >= maxStrictPeers {
		c.s.strict.ids = map[string]bool{}
	}
	c.s.strict.ids[c.about.ServerID] = true
}

func (c *conn) isStrict() bool {
	c.s.strict.Lock()
	defer c.s.strict.Unlock()
	return c.s.strict.ids[c.about.ServerID]
}

// tooLarge returns why the peer cannot take a message of that size, or "".
func (c *conn) tooLarge(size int) string {
	switch {
	case c.peerPayload > 0 && size > c.peerPayload:
		return refusedTooLarge
	case c.peerPayload == 0 && size > c.s.broker.Settings().MaxPayload && c.isStrict():
		return refusedOversize
	}
	return ""
}
