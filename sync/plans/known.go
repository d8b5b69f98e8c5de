package plans

import (
	"context"
	"encoding/json"
	"errors"

	"petiole/internal/fleet/logins"
	"petiole/sync/internal/display"
	"petiole/sync/session"
)

const (
	// HandoverTopic is the topic of the hub's notice with a [logins.Handover].
	HandoverTopic = "plan.handover"
	// ForgetTopic is the topic of the hub's request with an address. The response is a [logins.ForgetResult].
	ForgetTopic = "plan.forget"
)

// KnownClients are the clients that an edge remembers.
type KnownClients interface {
	// Inherit must not block.
	Inherit(*logins.Handover)
	Forget(addr string) logins.ForgetResult
}

// AttachKnown lets the hub of a session change the edge's known clients.
func AttachKnown(s *session.Session, known KnownClients) {
	inherit := func(data []byte) {
		var h logins.Handover
		if json.Unmarshal(data, &h) == nil {
			h.From = display.Shorten(display.Printable(h.From), maxText)
			h.Usage.Clean(display.Printable)
			known.Inherit(&h)
		}
	}
	forget := func(_ context.Context, _ string, addr []byte) ([]byte, error) {
		return json.Marshal(known.Forget(string(addr)))
	}
	s.Register(session.Service{
		Notices:  map[string]func([]byte){HandoverTopic: inherit},
		Requests: map[string]session.Responder{ForgetTopic: forget},
	})
}

// DecodeForgotten decodes the response to [ForgetTopic], and makes it safe to show.
func DecodeForgotten(data []byte) (r logins.ForgetResult, _ error) {
	if json.Unmarshal(data, &r) != nil {
		return r, errors.New("the edge's answer is malformed")
	}
	r.Users = r.Users[:min(len(r.Users), logins.MaxUsers)]
	for i, name := range r.Users {
		r.Users[i] = display.Shorten(display.Printable(name), maxText)
	}
	return r, nil
}
