// Package tail answers `hub tail`: the newest messages of a stream. The hub keeps nothing between two requests.
package tail

import (
	"context"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"petiole/hub/fleet/registry"
	"petiole/hub/sinks/sink"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Command is the admin command that takes a [Request], and returns a [Page]. It must have no role, because
// admins and viewers have no right to payloads.
const Command = "tail"

const (
	searchTime = 4 * time.Second // bounds the search for an edge's messages, which have no index
	pageTime   = time.Second
	pageBytes  = 256 << 10 // a page ends with the message that exceeds this
)

// Request selects messages.
type Request struct {
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream"`
	Subject string `json:"subject,omitempty"`
	Edge    string `json:"edge,omitempty"` // "*" is any text
	// From is the cursor of the previous page. Without it, the page begins at First, or else Lines messages before the end.
	From  *Cursor `json:"from,omitempty"`
	Lines int     `json:"lines"`
	// First and Last are sequences. Both are set, or neither.
	First uint64 `json:"first,omitempty"`
	Last  uint64 `json:"last,omitempty"`
}

// Cursor has the sequences that are still to be read. Once it is done, the next request takes the stream's new end.
type Cursor struct {
	Created time.Time `json:"created"` // identifies the stream
	Next    uint64    `json:"next"`
	Last    uint64    `json:"last"`
}

// Done reports whether the cursor has reached its end.
func (c Cursor) Done() bool { return c.Next > c.Last }

// Page has messages in the stream's order.
type Page struct {
	Messages []Message `json:"messages"`
	Cursor   Cursor    `json:"cursor"`
	Notes    []string  `json:"notes,omitempty"` // why messages may be missing
}

// Message is a stored message. Its time, edge and headers are those of its row in a sink.
type Message struct {
	Seq     uint64          `json:"seq"`
	Time    time.Time       `json:"time"`
	Edge    string          `json:"edge,omitempty"`
	Subject string          `json:"subject"`
	Headers json.RawMessage `json:"headers,omitempty"`
	// The payload is in Text if it is valid UTF-8, and otherwise in Binary.
	Text   string `json:"payload,omitempty"`
	Binary []byte `json:"payload_base64,omitempty"`
}

func messageOf(stored *api.StoredMsg) Message {
	row := sink.NewRow(&storage.Message{Time: stored.Time.UnixNano(), Header: stored.Header})
	m := Message{Seq: stored.Sequence, Time: row.Time, Edge: row.Edge, Subject: stored.Subject, Headers: row.Headers}
	if utf8.Valid(stored.Data) {
		m.Text = string(stored.Data)
	} else {
		m.Binary = stored.Data
	}
	return m
}

// filteredStream is a stream, filtered by subject.
type filteredStream interface {
	info(context.Context) (*api.StreamInfo, error)
	// next returns the first message at or after a sequence, or nil.
	next(ctx context.Context, seq uint64) (*api.StoredMsg, error)
}

// reader fills one page.
type reader struct {
	filteredStream
	page      Page
	wantsEdge func(name string) bool // nil without that filter
	unnamed   bool                   // the filter has met a message that names no edge
}

func read(ctx context.Context, from filteredStream, q Request) (Page, error) {
	r := reader{filteredStream: from}
	if q.Edge != "" {
		r.wantsEdge = registry.Matcher(q.Edge, false)
	}
	if err := r.place(ctx, q); err != nil {
		return Page{}, err
	}
	if err := r.fill(ctx); err != nil {
		return Page{}, err
	}
	if r.unnamed {
		r.note("--edge leaves out the messages that name no edge: use --subject for those")
	}
	return r.page, nil
}

func (r *reader) note(format string, args ...any) {
	r.page.Notes = append(r.page.Notes, fmt.Sprintf(format, args...))
}

func (r *reader) wants(m Message) bool {
	if r.wantsEdge == nil {
		return true
	}
	r.unnamed = r.unnamed || m.Edge == ""
	return m.Edge != "" && r.wantsEdge(m.Edge)
}

// place sets the page's cursor.
func (r *reader) place(ctx context.Context, q Request) error {
	info, err := r.info(ctx)
	if err != nil {
		return err
	}
	first, last := max(info.State.FirstSeq, 1), info.State.LastSeq
	cursor := &r.page.Cursor
	switch {
	case q.From == nil && q.First > 0:
		*cursor = Cursor{Created: info.Created, Next: min(q.First, last+1), Last: min(q.Last, last)}
		if q.First < first {
			r.note("the stream has removed the messages before sequence %d", first)
		}
		return nil
	case q.From == nil:
	case !q.From.Created.Equal(info.Created), last < q.From.Last:
		r.note("the stream was restored or recreated, and now ends at sequence %d", last)
	default:
		*cursor = *q.From
		if cursor.Done() {
			cursor.Last = last
		}
		if cursor.Next < first {
			r.note("the stream has removed messages before they could be shown")
		}
		return nil
	}
	*cursor = Cursor{Created: info.Created, Next: last + 1, Last: last}
	return r.rewind(ctx, first, q.Lines)
}

// rewind moves the cursor back by up to n wanted messages.
func (r *reader) rewind(ctx context.Context, first uint64, n int) error {
	if n <= 0 {
		return nil
	}
	began := time.Now()
	_, err := r.backward(ctx, first, r.page.Cursor.Last, func(m Message) bool {
		if r.wants(m) {
			r.page.Cursor.Next = m.Seq
			n--
		}
		if n > 0 && time.Since(began) > searchTime {
			r.note("the search has stopped at sequence %d; with --subject it reaches further back", m.Seq)
			return false
		}
		return n > 0
	})
	return err
}

// backward visits the messages from last down to first, until visit returns false. A source only reads forward,
// so it bisects: a long run of deleted or other messages then costs few reads.
func (r *reader) backward(ctx context.Context, first, last uint64, visit func(Message) bool) (more bool, err error) {
	if first > last {
		return true, nil
	}
	oldest, err := r.next(ctx, first)
	if err != nil {
		return false, err
	}
	if oldest == nil || oldest.Sequence > last {
		return true, nil
	}
	middle := oldest.Sequence + (last-oldest.Sequence)/2
	if more, err = r.backward(ctx, middle+1, last, visit); !more {
		return false, err
	}
	if more, err = r.backward(ctx, oldest.Sequence+1, middle, visit); !more {
		return false, err
	}
	return visit(messageOf(oldest)), nil
}

// fill reads from the cursor until it is done, or the page is full.
func (r *reader) fill(ctx context.Context) error {
	cursor, size, began := &r.page.Cursor, 0, time.Now()
	for !cursor.Done() && size < pageBytes && time.Since(began) < pageTime {
		stored, err := r.next(ctx, cursor.Next)
		if err != nil {
			return err
		}
		if stored == nil || stored.Sequence > cursor.Last {
			cursor.Next = cursor.Last + 1
			break
		}
		cursor.Next = stored.Sequence + 1
		if m := messageOf(stored); r.wants(m) {
			r.page.Messages = append(r.page.Messages, m)
			size += len(stored.Subject) + len(stored.Header) + len(stored.Data)
		}
	}
	return nil
}
