package service

import (
	"slices"
	"sync"

	"petiole/internal/nats/access/accounts"
)

// Mirrors lists the mirrors that this node leads and that have caught up with the streams that they
// mirror. The zero value is ready for use.
type Mirrors struct {
	mu       sync.RWMutex
	byOrigin map[accounts.StreamID][]*driver
}

func (m *Mirrors) set(d *driver, listed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := accounts.StreamID{Account: d.r.ID.Account, Name: d.source.Name}
	list := slices.DeleteFunc(m.byOrigin[id], func(other *driver) bool { return other == d })
	if listed {
		list = append(list, d)
	}
	if m.byOrigin == nil {
		m.byOrigin = map[accounts.StreamID][]*driver{}
	}
	m.byOrigin[id] = list
	if len(list) == 0 {
		delete(m.byOrigin, id)
	}
}

// Direct returns the name of a mirror that answers direct gets on behalf of the stream origin, or
// "".
func (m *Mirrors) Direct(origin accounts.StreamID) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, d := range m.byOrigin[origin] {
		if d.r.Config().MirrorDirect && d.ctx.Err() == nil {
			return d.r.ID.Name
		}
	}
	return ""
}
