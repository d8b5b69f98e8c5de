package mqtt

import (
	"sync"

	"petiole/internal/nats/topic"
)

// catchUp sends new subscriptions their retained messages, one subscription after the other. That
// takes a goroutine, because the read loop must go on reading acknowledgements. Live messages wait
// meanwhile, so that none is followed by an older retained one.
type catchUp struct {
	mu      sync.Mutex
	todo    []*subscription
	running bool
}

// maxCatchUp limits the subscriptions that wait for retained messages. A client could otherwise repeat
// SUBSCRIBE without reading.
const maxCatchUp = 1 << 20

// add is called after the subscriptions have entered the index, and SUBACK was sent. The caller has
// live messages on hold.
func (u *catchUp) add(c *conn, subs []*subscription) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.todo) > maxCatchUp {
		c.client.CloseSlow()
		return
	}
	u.todo = append(u.todo, subs...)
	if len(u.todo) > 0 && !u.running {
		u.running = true
		c.outbox.hold()
		go u.run(c)
	}
}

func (u *catchUp) run(c *conn) {
	defer c.outbox.release()
	for {
		u.mu.Lock()
		subs := u.todo
		u.todo = nil
		u.running = len(subs) > 0
		u.mu.Unlock()
		if len(subs) == 0 {
			return
		}
		for _, sub := range subs {
			switch {
			case c.stored != nil && !topic.BrokerStatus(sub.filter.Subject):
				c.stored.sendRetained(sub)
			case sub.ended.Load():
			case topic.BrokerStatus(sub.filter.Subject):
				c.sendStatus(sub)
			default:
				c.sendRetained(sub)
			}
		}
	}
}
