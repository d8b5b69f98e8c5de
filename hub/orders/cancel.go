package orders

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/fleet/order"
	"petiole/internal/jetstream/command"
	"petiole/internal/retry"
	"petiole/internal/subject"
	"petiole/storage"
)

// CancelRequest is the request of `hub orders cancel`.
type CancelRequest struct {
	Selection
	Orders []string `json:"orders"` // numbers, and subjects or topics with wildcards
	By     string   `json:"-"`
}

// Cancellation is the result of `hub orders cancel`.
type Cancellation struct {
	Count  uint64 `json:"cancelled"`
	Orders []Row  `json:"orders"` // the first [MaxRows] of them
	// Unconfirmed names the edges that may have one of them, and have not confirmed that they dropped it.
	Unconfirmed []string `json:"unconfirmed_edges,omitempty"`
	// Sites names the sites that may have passed one of them on. They do not say whether their edges have dropped it.
	Sites []string `json:"sites,omitempty"`
}

// UsageError is a request that names no order that can be cancelled. Nothing is changed.
type UsageError string

func (e UsageError) Error() string { return string(e) }

// targets selects open orders.
type targets struct {
	Numbers  []uint64 `json:"numbers,omitempty"`
	Patterns []string `json:"patterns,omitempty"`
	By       string   `json:"by"`
	DryRun   bool     `json:"dry_run,omitempty"`
}

// cancelled is one stream's part of a [Cancellation].
type cancelled struct {
	Cancellation
	Matched targets `json:"matched"` // those that have selected an order
}

func parseTargets(q CancelRequest) (targets, error) {
	t := targets{By: q.By}
	for _, text := range q.Orders {
		n, err := strconv.ParseUint(text, 10, 64)
		switch pattern := patternOf(text); {
		case err == nil:
			t.Numbers = append(t.Numbers, n)
		case pattern != "":
			t.Patterns = append(t.Patterns, pattern)
		default:
			return t, UsageError(fmt.Sprintf("%.100q is neither an order's number nor a subject; `hub orders TEXT` shows the number", text))
		}
	}
	return t, nil
}

// Cancel runs `hub orders cancel`. It cancels nothing unless each number and subject names an open order.
func (s *Service) Cancel(ctx context.Context, q CancelRequest) (all Cancellation, _ error) {
	streams, err := s.selected(q.Selection)
	if err != nil {
		return all, err
	}
	wanted, err := parseTargets(q)
	if err != nil {
		return all, err
	}
	if err := s.checkTargets(ctx, streams, wanted); err != nil {
		return all, err
	}
	all.Orders = []Row{}
	for _, id := range streams {
		part, err := s.cancelCall().at(ctx, s, id, wanted)
		if err != nil {
			return all, fmt.Errorf("%w; `hub orders` shows which are still open", err)
		}
		all.Count += part.Count
		all.Orders = append(all.Orders, part.Orders...)
		all.Unconfirmed = append(all.Unconfirmed, part.Unconfirmed...)
		all.Sites = append(all.Sites, part.Sites...)
	}
	return all, nil
}

// checkTargets returns an error unless each number names exactly one open order, and each pattern at least one.
func (s *Service) checkTargets(ctx context.Context, streams []broker.StreamID, wanted targets) error {
	wanted.DryRun = true
	streamsOf := map[uint64][]broker.StreamID{}
	var matched []string
	for _, id := range streams {
		part, err := s.cancelCall().at(ctx, s, id, wanted)
		if err != nil {
			return err
		}
		for _, n := range part.Matched.Numbers {
			streamsOf[n] = append(streamsOf[n], id)
		}
		matched = append(matched, part.Matched.Patterns...)
	}
	for _, n := range wanted.Numbers {
		switch ids := streamsOf[n]; {
		case len(ids) == 0:
			return UsageError(fmt.Sprintf("order %d is not open, so nothing is cancelled: `hub orders %[1]d` shows what has become of it", n))
		case len(ids) > 1:
			return UsageError(fmt.Sprintf("%d streams have an open order %d, so nothing is cancelled: choose one, as with%s", len(ids), n, s.selector(ids[0])))
		}
	}
	for _, pattern := range wanted.Patterns {
		if !slices.Contains(matched, pattern) {
			return UsageError(fmt.Sprintf("no open order has the subject %.100q, so nothing is cancelled: `hub orders` lists them with their numbers", pattern))
		}
	}
	return nil
}

func (s *Service) cancelCall() call[targets, cancelled] { return termCall(s, "cancel", (*term).cancel) }

func (t *term) cancel(ctx context.Context, wanted targets) (c cancelled, _ error) {
	if _, err := t.catchUp(ctx); err != nil {
		return c, err
	}
	numbers, patterns := map[uint64]bool{}, map[string]bool{} // the value says whether it has selected an order
	for _, n := range wanted.Numbers {
		numbers[n] = false
	}
	rows, err := t.openRows(func(e *entry, _ *storage.Message) bool {
		if e.closed {
			return false
		}
		_, selected := numbers[e.Number]
		if selected {
			c.Matched.Numbers = append(c.Matched.Numbers, e.Number)
		}
		for _, p := range wanted.Patterns {
			if subject.Matches(p, e.Subject) {
				patterns[p], selected = true, true
			}
		}
		return selected
	})
	c.Matched.Patterns = slices.Collect(maps.Keys(patterns))
	if err != nil || wanted.DryRun || len(rows) == 0 {
		return c, err
	}
	if err := t.withdraw(ctx, rows, wanted.By); err != nil {
		return c, err
	}
	c.Count, c.Orders = uint64(len(rows)), rows[:min(len(rows), MaxRows)]
	c.Unconfirmed, c.Sites, err = t.confirm(ctx, rows)
	return c, err
}

// withdraw stores a receipt for each row, and gives the row its new state.
func (t *term) withdraw(ctx context.Context, rows []Row, by string) error {
	now := t.o.Now().UTC().Truncate(time.Microsecond)
	for chunk := range slices.Chunk(rows, maxPage) {
		records := make([]record, len(chunk))
		for i := range chunk {
			row := &chunk[i]
			r := order.Receipt{Number: row.Number, Sent: row.Sent, Outcome: order.Withdrawn, At: now, By: by, Text: row.Text}
			records[i] = record{Receipt: r, Subject: row.Subject}
			row.Verdict, _ = order.Settle([]order.Receipt{r})
			row.At, row.Due = now, time.Time{}
		}
		if _, err := appendCall.at(ctx, t.Service, t.receipts, records); err != nil {
			return err
		}
	}
	_, err := t.catchUp(ctx)
	return err
}

// confirmWithin is how long a cancellation waits for linked edges to confirm it.
const confirmWithin = 5 * time.Second

// confirm waits until the linked edges that take the cancelled orders have dropped them. It returns the fields
// Unconfirmed and Sites of the [Cancellation].
func (t *term) confirm(ctx context.Context, rows []Row) (unconfirmed, sites []string, _ error) {
	isSite := map[string]bool{} // by edge
	err := t.withBook(func(b *book) {
		for _, row := range rows {
			for _, stop := range b.path(row.Subject).Stops {
				if b.routes.Joined(stop.Edge, row.Subject) {
					isSite[stop.Edge] = stop.Addressee == ""
				}
			}
		}
	})
	edges := slices.Sorted(maps.Keys(isSite))
	synced := t.awaitSynced(ctx, rows, edges)
	for _, edge := range edges {
		switch {
		case !synced[edge]: // its last contact proves nothing, because a crash of the hub may have lost a later one
			unconfirmed = append(unconfirmed, edge)
		case isSite[edge]:
			sites = append(sites, edge)
		}
	}
	return unconfirmed, sites, err
}

// awaitSynced waits until the stream lacks the rows, and until those of the edges that read it have followed. It
// returns [Options.Synced] for that state. At a site the rows go only when head office has heard of it.
func (t *term) awaitSynced(ctx context.Context, rows []Row, edges []string) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, confirmWithin)
	defer cancel()
	var version uint64
	removed := false
	for {
		if !removed {
			version, removed = t.versionWithout(rows)
		}
		synced := t.o.Synced(t.stream, version)
		for edge := range synced {
			synced[edge] = synced[edge] && removed
		}
		lags := func(edge string) bool {
			confirmed, linked := synced[edge]
			return linked && !confirmed
		}
		if !slices.ContainsFunc(edges, lags) || !retry.Sleep(ctx, 20*time.Millisecond) {
			return synced
		}
	}
}

// versionWithout returns the stream's version, and reports whether that lacks all the rows.
func (t *term) versionWithout(rows []Row) (version uint64, removed bool) {
	_ = t.stream.View(func(store storage.Store, _ sync.Locker) error { // a stream out of service confirms nothing
		removed = !slices.ContainsFunc(rows, func(r Row) bool { return store.Has(r.Number) })
		version = command.Version(new(store.State()))
		return nil
	})
	return version, removed
}
