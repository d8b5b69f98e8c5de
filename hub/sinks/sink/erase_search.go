package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"petiole/internal/jetstream"
	"petiole/storage"
)

// This file searches a table and its stream for a customer, beside the writer. Nothing stores or logs the text.

// Searching is [Erasure.Waits] during a search.
const Searching = "the search of the table and the stream"

const (
	// searchLease is how long a search outlasts its last request. So it ends with its command.
	searchLease = 2 * ErasePatience
	// quickSearch is how long the writer waits for a search, which spares a small table a second request.
	quickSearch = 50 * time.Millisecond
	// maxAdopted bounds the messages that one search passes to [Eraser.Adopt]. The next search finds the others.
	maxAdopted = 10_000
	maxShown   = 10
)

var errSearch = errors.New("the search has failed")

// Found is the result of a search.
type Found struct {
	// Rows counts the rows with the text. Without a text it counts those that the reason's SQL cannot have seen.
	Rows       uint64   `json:"rows"`
	Messages   uint64   `json:"messages"`
	First      []uint64 `json:"first_sequences,omitempty"` // of up to ten of the messages
	Reasons    uint64   `json:"reasons,omitempty"`         // of changes, that have the text
	Unreadable uint64   `json:"unreadable_rows,omitempty"` // whose payloads are not text
}

// Searcher reads a table on a connection of its own, so any goroutine may use it.
type Searcher interface {
	// CountText counts the rows that have the text in their subject, headers or payload, or in a column of the operator.
	// It sets all fields but those of the messages.
	CountText(context.Context, *Text) (Found, error)
	// CountUnseen counts what the SQL with a reason cannot have seen: other changed rows, whose messages have their
	// originals, and rows that came later, but are older than it or have the Nats-Msg-Id of one of its rows.
	CountUnseen(ctx context.Context, reason string) (uint64, error)
}

// searchID names one run of the command.
type searchID struct{ run, reason string }

// search is one pass over the stream and the table.
type search struct {
	expired func() bool
	lease   *time.Timer
	done    chan struct{}

	// The others are valid once done is closed.
	found Found
	keys  []Row // of the found messages
	err   error
}

// find returns the result of the request's search, or nil while that runs. Once no row has the text, [Mark] gives the
// reason to the found messages whose rows were changed. The next request then erases them, and searches again.
func (s *sweep) find(ctx context.Context, req EraseRequest) (*Found, error) {
	maps.DeleteFunc(s.searches, func(_ searchID, x *search) bool { return x.expired() })
	id := searchID{req.Run, req.Reason}
	if s.searches[id] == nil {
		put(&s.searches, id, s.beginSearch(req))
	}
	x := s.searches[id]
	x.lease.Reset(searchLease)
	select {
	case <-x.done:
	case <-time.After(quickSearch):
		return nil, nil
	}
	if x.err != nil {
		delete(s.searches, id)
		return nil, fmt.Errorf("%w: %w", errSearch, x.err)
	}
	if req.Action != Mark || x.found.Rows > 0 || len(x.keys) == 0 {
		return &x.found, nil
	}
	var adopted uint64
	err := s.w.call(ctx, func(ctx context.Context) (err error) {
		adopted, err = s.table.Adopt(ctx, req.Reason, req.By.Login(), x.keys)
		return err
	})
	if err != nil || adopted > 0 {
		delete(s.searches, id)
		return nil, err
	}
	return &x.found, nil
}

func (s *sweep) beginSearch(req EraseRequest) *search {
	ctx, cancel := context.WithCancel(s.lifetime)
	x := &search{
		expired: func() bool { return ctx.Err() != nil },
		lease:   time.AfterFunc(searchLease, cancel),
		done:    make(chan struct{}),
	}
	table := s.table.Searcher()
	s.helpers.Go(func() {
		defer close(x.done)
		x.err = x.run(ctx, s.w.stream, table, req)
	})
	return x
}

func (x *search) run(ctx context.Context, st *jetstream.Stream, table Searcher, req EraseRequest) (err error) {
	if req.Text == "" {
		x.found.Rows, err = table.CountUnseen(ctx, req.Reason)
		return err
	}
	text := NewText(req.Text)
	if err := x.readStream(ctx, st, text); err != nil { // first, because a message may become a row, and then expire
		return err
	}
	inTable, err := table.CountText(ctx, text)
	inTable.Messages, inTable.First = x.found.Messages, x.found.First
	x.found = inTable
	return err
}

func (x *search) readStream(ctx context.Context, st *jetstream.Stream, text *Text) error {
	visit := func(m *storage.Message) bool {
		if hasText(m, text) {
			x.add(m)
		}
		return true
	}
	c, last := cursor{stream: st, next: 1}, st.State().Last
	for c.next <= last && ctx.Err() == nil {
		if err := c.read(last, visit); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// hasText looks only at what a row has too. Otherwise an edge's name would be in all its messages, and in no row.
func hasText(m *storage.Message, text *Text) bool {
	_, headers := splitHeaders(m.Header)
	return text.In([]byte(m.Subject), headers, m.Data)
}

func (x *search) add(m *storage.Message) {
	x.found.Messages++
	if len(x.found.First) < maxShown {
		x.found.First = append(x.found.First, m.Seq)
	}
	if len(x.keys) < maxAdopted {
		r := NewRow(m)
		x.keys = append(x.keys, Row{Time: r.Time, ID: r.ID, Edge: r.Edge})
	}
}
