package site

import (
	"context"
	"maps"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// The pause between two requests to lead the same stream doubles within these bounds.
const minPull, maxPull = 2 * time.Second, time.Minute

// mirrors has the streams that the link leader has lately asked to lead. Only its node can read from head office.
type mirrors map[accounts.StreamID]pull

type pull struct {
	pause retry.Backoff
	next  time.Time
}

// pull asks to lead each stream that copies one of head office.
func (m mirrors) pull(t *term) {
	c, self := t.node.Cluster, t.node.Mesh.Name()
	maps.DeleteFunc(m, func(_ accounts.StreamID, p pull) bool { return time.Since(p.next) > maxPull })
	for s := range c.State().All() {
		k := s.Key()
		if k != keyOf(t.server.Config().Link.Account, k.Name) || !readsHeadOffice(&s.Config) || s.On(self) == nil {
			continue
		}
		p := m[k]
		if leader, _ := c.Leader(k.Account, k.Name); leader == "" || leader == self || time.Now().Before(p.next) {
			continue
		}
		p.next = time.Now().Add(p.pause.Next(minPull, maxPull))
		m[k] = p
		ctx, cancel := context.WithTimeout(t.ctx, callTimeout)
		if err := c.StepDown(ctx, k.Account, k.Name, &api.Placement{Preferred: self}); err != nil {
			t.server.Log.Debug("a copy of head office's stream stays on another node", "stream", k.String(), "error", err) // its leader reports copy_failing
		}
		cancel()
	}
}

func readsHeadOffice(cfg *api.StreamConfig) bool {
	for _, origin := range cfg.Origins() {
		if origin.External != nil && origin.External.APIPrefix == api.HubAPIPrefix {
			return true
		}
	}
	return false
}
