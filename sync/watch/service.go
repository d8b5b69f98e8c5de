package watch

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"petiole/internal/fleet/sources"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// Topic is the hub's request for a part of a listing.
const Topic = "sources"

const (
	maxChunk   = 8 << 10  // bytes; more would delay the link's pings
	maxRows    = 50_000   // of a listing for the hub
	maxListing = 32 << 20 // bytes of its JSON
	maxKept    = 4        // listings that a hub may be reading at once
)

// A listing crosses the link as compressed JSON, in chunks.
type (
	query struct {
		Forget  string `json:"forget,omitempty"`
		Listing uint64 `json:"listing,omitempty"` // from the previous chunk; 0 begins a listing
	}
	chunk struct {
		Data    []byte `json:"data"`
		Listing uint64 `json:"listing,omitempty"` // 0 in the last chunk
	}
)

// responder serves the hub of one session.
type responder struct {
	set     *Set
	session *session.Session

	mu     sync.Mutex
	last   uint64
	unread map[uint64][]byte // by listing
}

// Attach lets the hub of a session list and forget sources.
func (s *Set) Attach(to *session.Session) {
	r := &responder{set: s, session: to, unread: map[uint64][]byte{}}
	to.Register(session.Service{Requests: map[string]session.Responder{Topic: r.respond}})
}

func (r *responder) respond(_ context.Context, _ string, data []byte) ([]byte, error) {
	var q query
	if err := json.Unmarshal(data, &q); err != nil {
		return nil, err
	}
	if q.Listing == 0 {
		packed, err := r.run(q.Forget)
		if err != nil {
			return nil, &frame.Error{Code: frame.CodeBusy, Text: err.Error()}
		}
		q.Listing = r.keep(packed)
	}
	return r.next(q.Listing)
}

func (r *responder) run(forget string) (_ []byte, err error) {
	var l sources.Listing
	switch {
	case forget != "":
		l, err = r.set.forget(forget, forget != "*") // the count for another pattern would reveal private names
	case r.session.Window().Stopped(transport.UrgencyBulk) != nil:
		err = errors.New("its monthly budget is used up")
	default:
		l = r.set.list(true).Limit(maxRows)
	}
	if err != nil {
		return nil, err
	}
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid
	err = errors.Join(json.NewEncoder(w).Encode(l), w.Close())
	return packed.Bytes(), err
}

func (r *responder) keep(packed []byte) (listing uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	r.unread[r.last] = packed
	delete(r.unread, r.last-maxKept)
	return r.last
}

func (r *responder) next(listing uint64) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch rest := r.unread[listing]; {
	case rest == nil:
		return nil, &frame.Error{Code: frame.CodeBusy, Text: "the link has restarted, or serves too many lists at once"}
	case len(rest) > maxChunk:
		r.unread[listing] = rest[maxChunk:]
		return json.Marshal(chunk{rest[:maxChunk], listing})
	default:
		delete(r.unread, listing)
		return json.Marshal(chunk{Data: rest})
	}
}

// Fetch runs a request at an edge. ask sends data under [Topic], and must fail after some time.
func Fetch(forget string, ask func(data []byte) ([]byte, error)) (l sources.Listing, _ error) {
	var packed bytes.Buffer
	for q, more := (query{Forget: forget}), true; more && packed.Len() < maxListing; {
		data, _ := json.Marshal(q) // strings and numbers always encode
		data, err := ask(data)
		var c chunk
		if err == nil {
			err = json.Unmarshal(data, &c)
		}
		if err != nil {
			return l, err
		}
		packed.Write(c.Data)
		q, more = query{Listing: c.Listing}, c.Listing != 0 && len(c.Data) > 0
	}
	text, err := io.ReadAll(io.LimitReader(flate.NewReader(&packed), maxListing))
	if err == nil && bytes.Count(text, []byte(",")) > 16*maxRows { // empty rows take far more memory than text
		err = errors.New("it is too long")
	}
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	if err != nil {
		return sources.Listing{}, fmt.Errorf("its list is unreadable: %w", err)
	}
	return l, nil
}
