package company

import "time"

// checkLockout demands that no message has crossed the link of a shop that is revoked since then
// (docs/reference/fleet.md, "Revoke or replace an edge"). It looks at all streams and MQTT clients. The
// activities with live traffic check their own clients.
func (c *company) checkLockout(shop *machine, since time.Time) {
	if len(c.hubs) > 1 { // a node learns of it within seconds, unless it is in trouble (docs/reference/plans.md, "Plans")
		if c.troubled(since.Add(-recovery), since.Add(transit), c.hubs...) {
			return
		}
		since = since.Add(transit)
	}
	check := func(m *message, at *machine, holder string) {
		if m != nil && m.made.After(since) && (m.from == shop) != (at == shop) {
			c.report("revoke", leaked("%v has reached %s at %s, although %s is revoked", m, holder, at.Name, shop.Name))
		}
	}
	for _, at := range []*machine{shop, c.hub()} {
		c.visit(at, func(cl *client) error {
			var names []string
			for name := range cl.js.StreamNames(cl.ctx).Name() {
				names = append(names, name)
			}
			for _, name := range names {
				stored, err := cl.read(name)
				if err != nil { // each further stream could cost another timeout
					return err
				}
				for _, raw := range stored {
					check(c.identify(raw.Data), at, name)
				}
			}
			return nil
		})
	}
	for _, p := range c.pools {
		p.Lock()
		for _, d := range p.all {
			for _, got := range d.got {
				check(got.message, d.home, d.id)
			}
		}
		p.Unlock()
	}
}
