package sink

import (
	"context"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/secret"
)

// This file passes a count between the command that polls it, and the writer that runs it.

const (
	// countPoll is how long one request for a count waits for its end.
	countPoll = time.Second
	// countLease is how long a count goes on after its last request. So it ends with its command.
	countLease = 10 * time.Second

	interrupted = "the count was interrupted by a restart, a reload or a new leader: repeat the command"
)

// CountRequest begins or polls a count of the messages of a period.
type CountRequest struct {
	ID      string `json:"id"`              // the same in all requests for one count
	Begun   bool   `json:"begun,omitempty"` // an earlier answer has said so
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Sink    string `json:"sink,omitempty"` // empty: count only the stream's messages
	Pattern string `json:"pattern,omitempty"`
	// Exact says that Pattern is a name, even if it has a "*".
	Exact bool `json:"exact,omitempty"`
	completeness.Interval
	// Midnights divide the period into days, in ascending order.
	Midnights []time.Time `json:"midnights,omitempty"`
	ByDay     bool        `json:"by_day,omitempty"`
	Refill    bool        `json:"refill,omitempty"`
	By        string      `json:"by,omitempty"` // the hub sets the caller's login
	// Record is a reason. The count then only records the rows of the period's gaps that were closed with it.
	Record string `json:"record,omitempty"`
}

// dayOf returns the start of the day that has t, within the period.
func (r *CountRequest) dayOf(t time.Time) time.Time {
	i, midnight := slices.BinarySearchFunc(r.Midnights, t, time.Time.Compare)
	switch {
	case midnight:
		return r.Midnights[i]
	case i > 0:
		return r.Midnights[i-1]
	}
	return r.Since
}

// restOfDay returns the period from t up to the next midnight. A slice of a table then locks few partitions.
// After the request's period, it returns 24 hours.
func (r *CountRequest) restOfDay(t time.Time) completeness.Interval {
	if !t.Before(r.Until) {
		return completeness.Interval{Since: t, Until: t.Add(24 * time.Hour)}
	}
	rest := completeness.Interval{Since: t, Until: r.Until}
	if i := slices.IndexFunc(r.Midnights, t.Before); i >= 0 {
		rest.Until = fleet.Earlier(rest.Until, r.Midnights[i])
	}
	return rest
}

// tallyIn returns the tally of an edge at a time, which it adds to all if that lacks it.
func (r *CountRequest) tallyIn(all map[section]*RowTally, edge string, at time.Time) *RowTally {
	since := r.Since
	if r.ByDay {
		since = r.dayOf(completeness.Stamp(at))
	}
	key := section{edge, since.UnixMicro()}
	if all[key] == nil {
		all[key] = &RowTally{Edge: edge, Since: since}
	}
	return all[key]
}

// Count is the state of a count. It has its results once it is done.
type Count struct {
	Begun bool `json:"begun,omitempty"` // it is false while another count of the sink runs
	Done  bool `json:"done,omitempty"`
	// Read of Total sequences show the progress.
	Read  uint64 `json:"read,omitempty"`
	Total uint64 `json:"total,omitempty"`
	// Problem says why the count has ended without results, and what to do.
	Problem string `json:"problem,omitempty"`

	Tallies []RowTally `json:"tallies,omitempty"` // by edge and time; only those with messages or rows
	// Compared says that the messages were looked up in a table.
	Compared bool `json:"compared,omitempty"`
	// TalliedOf09 repeats Compared. Without it, the command line of 0.9 shows the extra rows as unknown.
	TalliedOf09 bool `json:"tallied,omitempty"`
	// Remembered says that the table records its changes, and that the tallies have them.
	Remembered bool `json:"remembered,omitempty"`
	// Unsigned counts the missing rows that no sign-off covers.
	Unsigned uint64 `json:"unsigned,omitempty"`
	// Vanished counts the missing rows that no refill writes; see [Presence.Vanished].
	Vanished uint64 `json:"vanished,omitempty"`
	// Recorded counts the records that a request with a reason has written.
	Recorded uint64 `json:"recorded,omitempty"`
	// Unnamed counts the period's messages that the pattern has left out because they name no edge.
	Unnamed uint64 `json:"unnamed,omitempty"`
	// Holes counts the later messages that have left the stream, without those that the table has erased. Some may belong to the period.
	Holes uint64 `json:"holes,omitempty"`
	// Trimmed is set if the stream has lost the period's beginning. It has no earlier message.
	Trimmed time.Time `json:"trimmed,omitzero"`
	// Rewound is the latest time at which a restore or a deletion may have taken messages from the stream, or zero.
	Rewound time.Time `json:"rewound,omitzero"`
}

// RowTally counts the messages and rows of one edge or site, in the whole period or in one day.
type RowTally struct {
	Edge  string    `json:"edge"`
	Since time.Time `json:"since"`

	// These come from the stream.
	Messages   uint64 `json:"messages"` // with the erased ones
	Duplicates uint64 `json:"duplicates,omitempty"`
	Missing    uint64 `json:"missing,omitempty"`
	Refilled   uint64 `json:"refilled,omitempty"` // rows that the count has written

	// These come from the table.
	Rows   uint64 `json:"rows,omitempty"`
	NoData uint64 `json:"no_data,omitempty"` // rows whose column data is NULL
	ByHand uint64 `json:"by_hand,omitempty"` // rows without a sequence, which no sink has written

	// These come from the table's records of changes.
	Deleted   uint64 `json:"deleted,omitempty"`
	Corrected uint64 `json:"corrected,omitempty"`
	Erased    uint64 `json:"erased,omitempty"`  // each is also one of the former two
	Doubled   uint64 `json:"doubled,omitempty"` // rows with the message ID of a changed row, but other content
	Moved     uint64 `json:"moved,omitempty"`   // rows that an edit has given this time
}

// Extra counts the rows that have no message. It is negative if rows have got another edge, or have gone during the count.
func (t *RowTally) Extra() int64 {
	return int64(t.Rows + t.Duplicates + t.Deleted + t.Missing - t.Messages)
}

// Add adds the numbers of o.
func (t *RowTally) Add(o RowTally) {
	t.Messages += o.Messages
	t.Rows += o.Rows
	t.Duplicates += o.Duplicates
	t.Missing += o.Missing
	t.NoData += o.NoData
	t.ByHand += o.ByHand
	t.Refilled += o.Refilled
	t.Deleted += o.Deleted
	t.Corrected += o.Corrected
	t.Erased += o.Erased
	t.Doubled += o.Doubled
	t.Moved += o.Moved
}

// order is a command's wish for a count.
type order struct {
	CountRequest
	matches func(edge string) bool
	placed  time.Time
	ended   chan struct{}

	// The desk's lock guards these.
	polled time.Time
	taken  bool
	count  Count
}

// service holds a sink's only order.
type service struct {
	now    func() time.Time
	placed lifecycle.Signal

	mu    sync.Mutex
	order *order
}

// Count begins or polls a count of a sink into a table. It returns nil unless this node leads the stream.
func (s *Sink) Count(ctx context.Context, req CountRequest, matches func(edge string) bool) *Count {
	if s.led() == nil {
		return nil
	}
	o := s.service.place(req, matches)
	switch {
	case o == nil && req.Begun:
		return &Count{Done: true, Problem: interrupted}
	case o == nil:
		return &Count{}
	}
	select {
	case <-o.ended:
	case <-time.After(countPoll):
	case <-ctx.Done():
	}
	return s.service.collect(o, s.Status().Error)
}

// place returns the request's order, which it creates if the request is new and the desk is free.
func (d *service) place(req CountRequest, matches func(string) bool) *order {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch o := d.current(); {
	case o != nil && o.ID == req.ID:
	case o != nil || req.Begun:
		return nil
	default:
		d.order = &order{CountRequest: req, matches: matches, placed: d.now(), ended: make(chan struct{})}
		d.placed.Wake()
	}
	d.order.polled = d.now()
	return d.order
}

// current returns the order, unless its command has gone. The caller holds mu.
func (d *service) current() *order {
	if d.order != nil && d.now().Sub(d.order.polled).Abs() > countLease {
		d.order = nil
	}
	return d.order
}

// collect returns the state of an order, and frees the desk if that is its last. sinkError is the sink's present error.
func (d *service) collect(o *order, sinkError string) *Count {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := o.count
	if !o.taken && sinkError != "" && d.now().Sub(o.placed) >= DemandPatience {
		c = Count{Done: true, Problem: sinkError}
	}
	c.Begun = true
	if c.Done && d.order == o {
		d.order = nil
	}
	return &c
}

// take returns the order that waits for a writer, or nil.
func (d *service) take() *order {
	d.mu.Lock()
	defer d.mu.Unlock()
	o := d.current()
	if o == nil || o.taken {
		return nil
	}
	o.taken = true
	return o
}

// post shows the state of an order, and reports whether its command still waits for it.
func (d *service) post(o *order, c Count) (wanted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	o.count = c
	if c.Done {
		close(o.ended)
	}
	return d.current() == o
}

// failedCount returns the last state of a count that has failed.
func failedCount(err error) Count {
	return Count{Done: true, Problem: escape.Line(secret.MaskKeys(err.Error()))}
}
