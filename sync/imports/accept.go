package imports

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/history"
	"petiole/storage"
)

// Acceptance is an operator's word that a stream's content was right at some time.
type Acceptance struct {
	Account string    `json:"account"`
	Stream  string    `json:"stream"`
	Time    time.Time `json:"time"`

	// These fields are the stream's end at that time.
	Identity string `json:"identity"`
	Epoch    uint64 `json:"epoch"`
	Last     uint64 `json:"last"`
	// Rollback is the ID of the stream's latest [jetstream.Rollback] at that time, or 0.
	Rollback uint64 `json:"rollback,omitempty"`
}

// covers reports whether an import at p may follow the stream. The import must have no message from after
// the acceptance, and the stream must not have gone back behind it.
func (a Acceptance) covers(p *position, identity string, epochs history.List, st *storage.State) bool {
	accepted := &want{Origin: a.Identity, Epoch: a.Epoch, Through: a.Last}
	return p.NewestTime <= a.Time.UnixNano() && valid(accepted, identity, epochs, st)
}

// Unaccepted reports whether a stream has had the rollback r, and none of an edge's acceptances is from after it.
// A stream of orders then gives that edge no further orders.
func Unaccepted(r jetstream.Rollback, list []Acceptance) bool {
	return r.ID != 0 && !slices.ContainsFunc(list, func(a Acceptance) bool { return a.Rollback == r.ID })
}

// AcceptanceStore has the acceptances of a whole hub.
type AcceptanceStore interface {
	// Acceptances returns those of a stream that apply to the named edge.
	Acceptances(account, stream, edge string) []Acceptance
	// Changed returns a channel that is closed when they may have changed.
	Changed() <-chan struct{}
}

type noAcceptances struct{}

func (noAcceptances) Acceptances(_, _, _ string) []Acceptance { return nil }
func (noAcceptances) Changed() <-chan struct{}                { return nil }

// NewAcceptance returns an acceptance of the stream as it is now, which the caller must store. It asks the
// stream's leader as an edge would, and reads only the grant.
func (h *Hub) NewAcceptance(ctx context.Context, account, stream string) (a Acceptance, _ error) {
	granted := errors.New("the grant has arrived")
	req := &request{Stream: stream, Account: account}
	err := h.route(ctx, req, newInbox(), func(frames []byte, _ progress) error {
		_, content, err := relayReader(bytes.NewReader(frames)).Next(nil)
		if err != nil {
			return err
		}
		g, epochs, err := decodeGrant(content, nil)
		if err != nil {
			return err
		}
		a = Acceptance{
			Account:  account,
			Stream:   stream,
			Time:     time.Now().UTC(),
			Identity: g.Origin,
			Epoch:    epochs[len(epochs)-1].ID,
			Last:     g.Last,
			Rollback: g.Rollback,
		}
		return granted
	})
	if errors.Is(err, granted) {
		return a, nil
	}
	if err = plain(err); errors.Is(err, errAgain) {
		err = errors.New("the stream's leader has just changed: try again")
	}
	return a, err
}
