package orders

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"petiole/hub/host"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// call is a request that only a stream's leader can answer.
type call[Q, A any] struct {
	name string
	run  func(context.Context, *jetstream.Stream, Q) (A, error)
}

// envelope carries a call to another node.
type envelope struct {
	Call    string          `json:"call"`
	Account string          `json:"account"`
	Stream  string          `json:"stream"`
	Request json.RawMessage `json:"request"`
}

// at runs the call at the leader of a stream.
func (c call[Q, A]) at(ctx context.Context, s *Service, id accounts.StreamID, q Q) (a A, _ error) {
	if st, ok := s.led(id); ok {
		return c.run(ctx, st, q)
	}
	request, _ := json.Marshal(q) // the leader refuses an empty request
	response, err := s.leader.AtLeader(ctx, id, envelope{c.name, id.Account, id.Name, request})
	if errors.Is(err, host.ErrNoStream) {
		return a, fmt.Errorf("stream %s: %w; restore it, or create it again with `hub fleet apply`", id.Name, err)
	}
	if err != nil {
		return a, fmt.Errorf("stream %s: %w", id.Name, err)
	}
	return a, json.Unmarshal(response, &a)
}

// handler is a call of any type.
type handler interface {
	is(name string) bool
	serve(ctx context.Context, st *jetstream.Stream, request []byte) ([]byte, error)
}

func (c call[Q, A]) is(name string) bool { return c.name == name }

func (c call[Q, A]) serve(ctx context.Context, st *jetstream.Stream, request []byte) ([]byte, error) {
	var q Q
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, err
	}
	a, err := c.run(ctx, st, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}

// serve answers another node's call.
func (s *Service) serve(ctx context.Context, e envelope) ([]byte, error) {
	st, ok := s.led(accounts.StreamID{Account: e.Account, Name: e.Stream})
	if !ok {
		return nil, errNotLeading
	}
	handlers := []handler{
		readCall, findCall, repeatsCall, searchCall, appendCall,
		s.summaryCall(), s.listCall(), s.cancelCall(), s.fetchedCall(), s.revivedCall(), s.openCall(),
	}
	for _, h := range handlers {
		if h.is(e.Call) {
			return h.serve(ctx, st, e.Request)
		}
	}
	return nil, fmt.Errorf("this node does not know the call %q: upgrade it", e.Call)
}

var errNotLeading = errors.New("the stream's leader is changing: try again")

// led returns a stream that this node leads.
func (s *Service) led(id accounts.StreamID) (*jetstream.Stream, bool) {
	st, ok := s.host.Engine.StreamOf(id.Account, id.Name)
	return st, ok && st.Leading()
}

// termCall returns a call that the tracker of a stream of orders answers.
func termCall[Q, A any](s *Service, name string, run func(*term, context.Context, Q) (A, error)) call[Q, A] {
	return call[Q, A]{name, func(ctx context.Context, st *jetstream.Stream, q Q) (a A, _ error) {
		if !isFollowed(st.SharedConfig()) {
			return a, fmt.Errorf("stream %s has no orders", st.Name())
		}
		t, err := s.trackerOf(st).await(ctx)
		if err != nil {
			return a, err
		}
		return run(t, ctx, q)
	}}
}
