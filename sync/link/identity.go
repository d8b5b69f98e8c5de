package link

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// The edge tries webPort although no URL names it. Another hub may listen there, with the host's certificate and
// the same logins, and would take the exports for good. So the edge remembers which hub it has met at a URL's own
// port. Once webPort has led to that hub too, the edge forgets it, so that the hub can be renamed.

// identitiesKey is the key of the hubs' identities in the state store. They are stored by configured URL, and under ""
// for all learned URLs.
const identitiesKey = "/hub identities"

// checkIdentity refuses another hub at a port that the URL does not name.
func (s *uplink) checkIdentity(w *frame.Welcome) error {
	e, t, r := s.e, s.d.t, s.d.route
	var stored map[string]string
	if b, err := e.states.Get(identitiesKey); err != nil || json.Unmarshal(b, &stored) != nil {
		stored = nil // the edge learns them again
	}
	key, known := t.url, map[string]string{}
	if t.learned {
		key = ""
	}
	maps.Copy(known, stored)
	switch want := known[key]; {
	case r == nil || r.port == t.port():
		known[key] = w.Identity
		if w.Features&frame.FeatureNodes != 0 {
			known[""] = w.Identity
		}
	case want == w.Identity:
		delete(known, key)
	case want != "" && w.Identity != "":
		problem := fmt.Sprintf("%s leads to the hub %q, but port %s led to %q; if that is intended, name port %s in the hub's URL",
			r, display.Printable(w.Identity), t.port(), display.Printable(want), r.port)
		r.avoid(problem, e.conf.Timing.RetryMax)
		e.lastRoute.Store(nil)
		return &frame.Error{Text: problem}
	}
	maps.DeleteFunc(known, func(url, identity string) bool {
		return identity == "" || url != "" && !slices.Contains(e.conf.URLs, url)
	})
	if !maps.Equal(known, stored) {
		b, _ := json.Marshal(known) // cannot fail: only strings
		if err := e.states.Put(identitiesKey, b); err != nil {
			e.log.Warn("the hub's identity is not stored, so the edge cannot tell it from another hub at TCP port 443; check the disk", "error", err)
		}
	}
	return nil
}

// avoid pauses a route that leads to another hub.
func (r *route) avoid(problem string, pause time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problem = problem
	r.backoff = retry.Backoff(pause)
	r.next = time.Now().Add(pause)
}
