package broker

import (
	"errors"
	"time"

	"petiole/internal/nats/access/pending"
)

// A connection to the WebSocket port counts towards MaxConn only after its upgrade. Until then a limit
// of its own applies, so silent sockets keep no client of any port out.

// upgradeGrace is how long such a connection is safe from newer ones of its own address.
const upgradeGrace = time.Second

var errUpgradeEvicted = errors.New("too many connections wait for their WebSocket upgrade")

// newUpgrades returns the set of connections before their upgrade. Its size follows maxConn, which the
// open-file limit may have lowered.
func newUpgrades(maxConn int) *pending.Set {
	return pending.NewSet(min(max(maxConn/8, maxRefused), 1024), upgradeGrace)
}

// awaitUpgradeLocked lists a new connection to the WebSocket port. It reports false if there is no
// room. The caller holds s.mu.
func (s *Server) awaitUpgradeLocked(c *client) bool {
	remove, ok := s.upgrades.Add(c.sock.RemoteAddr(), func() { go c.disconnect(errUpgradeEvicted) })
	if ok {
		s.upgrading[c] = remove
	}
	return ok
}

// endUpgradeLocked undoes awaitUpgradeLocked. Further calls do nothing.
func (s *Server) endUpgradeLocked(c *client) {
	if remove := s.upgrading[c]; remove != nil {
		remove()
		delete(s.upgrading, c)
	}
}
