package broker

// Request publishes a message as a client with all permissions would: mappings apply, and handlers
// act on it. c describes that client to the handlers. Request reports whether a receiver took the
// message. It may block in a handler, so the caller must hold no lock.
func (a *Account) Request(c *ClientInfo, subj, reply string, hdr, data []byte) (taken bool) {
	to := bytesOf(a.Mapped(subj))
	if len(to) == 0 {
		return false
	}
	p := a.pool.Get().(*Publisher)
	taken = p.route(p.cache.Lookup(to), &message{provenance{sender: c, request: true}, to, to, bytesOf(reply), hdr, data})
	if a.srv.started.Load() {
		p.FlushRead()
	} else { // Options.AfterRead may use an engine that is still being opened
		p.handled = false
		p.Flush()
	}
	a.pool.Put(p)
	return taken
}

// Mapped returns subj after the account's mappings, or "" if a mapping drops it.
func (a *Account) Mapped(subj string) string {
	if maps := a.set.Load().maps; maps != nil {
		if to, ok := maps.Apply(nil, subj); ok {
			return string(to)
		}
	}
	return subj
}

// MappedPatterns is [transform.Map.Images] for the account's mappings.
func (a *Account) MappedPatterns(pattern string) []string { return a.set.Load().maps.Images(pattern) }
