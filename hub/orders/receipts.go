package orders

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet/order"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage"
)

// This file has the calls that the leader of a stream of receipts answers. They keep no state.

var (
	readCall    = call[readRequest, page]{"read", readReceipts}
	findCall    = call[[]uint64, page]{"find", findReceipts}
	repeatsCall = call[window, []repeat]{"repeats", findRepeats}
	searchCall  = call[string, found]{"search", searchReceipts}
	appendCall  = call[[]record, struct{}]{"append", appendReceipts}
)

// record is a stored receipt.
type record struct {
	order.Receipt
	Subject string    `json:"subject"`          // the order's
	Sender  string    `json:"sender,omitempty"` // the edge or the site that has exported it; empty for this hub
	Stored  time.Time `json:"stored"`
}

func recordIn(m *storage.Message) (r record, ok bool) {
	r.Receipt, r.Subject, ok = order.ReceiptIn(m)
	sender, _ := command.Exporter(m.Header)
	r.Sender, r.Stored = strings.Clone(string(sender)), time.Unix(0, m.Time).UTC()
	return r, ok
}

// isOwn reports whether this hub has written the receipt: for a cancellation, or for its verdict as a site.
func (r *record) isOwn() bool {
	return r.Sender == "" && r.Edge == "" && r.Outcome != order.OutcomeReceived
}

// attributed returns the receipt with its sender. An edge can write any name into a receipt.
func (r *record) attributed() order.Receipt {
	receipt := r.Receipt
	if r.Sender != r.Edge || r.Outcome == order.OutcomeCancelled {
		receipt.Through = r.Sender
	}
	return receipt
}

// position is a place in a stream of receipts.
type position struct {
	Identity string `json:"identity"`
	Seq      uint64 `json:"seq"`
}

// page has receipts, and the position after them.
type page struct {
	Records []record `json:"records"`
	End     position `json:"end"`
	More    bool     `json:"more,omitempty"`
	// Forked says that the stream was restored or created again, so the position that was asked for means nothing.
	Forked bool `json:"forked,omitempty"`
}

// scan calls fn for the durable messages in a span of sequences.
func scan(ctx context.Context, st *jetstream.Stream, span storage.Span, fn func(*storage.Message)) error {
	if !st.SharedConfig().IsReceipts() {
		return fmt.Errorf("stream %s is in use for something else than receipts: delete it, and run `hub fleet apply`", st.Name())
	}
	next := max(span.First, 1)
	for {
		err := st.Scan(next, func(m storage.Message) bool {
			if m.Seq <= span.Last {
				fn(&m)
			}
			return m.Seq < span.Last && ctx.Err() == nil
		})
		seq, damaged := storage.Damaged(err)
		if !damaged || seq < next { // the stream reports its damage itself
			return cmp.Or(err, ctx.Err())
		}
		next = seq + 1
	}
}

type readRequest struct {
	After position `json:"after"`
	// Await asks for no receipts, but for an answer as soon as there are any.
	Await bool `json:"await,omitempty"`
}

const (
	maxPage  = 4096             // sequences
	maxAwait = 30 * time.Second // limits the answer's delay
)

func readReceipts(ctx context.Context, st *jetstream.Stream, q readRequest) (page, error) {
	if q.Await {
		awaitReceipts(ctx, st, q.After.Seq)
		return page{}, nil
	}
	state := st.DurableState()
	if q.After.Identity != st.Identity() || q.After.Seq > state.Last {
		return page{Forked: true}, nil
	}
	first := max(q.After.Seq+1, state.First)
	last := min(state.Last, first+maxPage)
	p := page{End: position{q.After.Identity, last}, More: last < state.Last}
	err := scan(ctx, st, storage.Span{First: first, Last: last}, func(m *storage.Message) {
		if r, ok := recordIn(m); ok {
			p.Records = append(p.Records, r)
		}
	})
	return p, err
}

// awaitReceipts waits until the stream's end is not at a sequence, or until this node may no longer lead it.
func awaitReceipts(ctx context.Context, st *jetstream.Stream, seq uint64) {
	ctx, cancel := context.WithTimeout(ctx, maxAwait)
	defer cancel()
	changed := lifecycle.NewSignal()
	defer st.Watch(changed.Wake)()
	defer st.WatchRole(changed.Wake)()
	defer st.OnDelete(cancel)()
	for st.DurableState().Last == seq && st.Leading() && ctx.Err() == nil {
		retry.SleepOrWake(ctx, maxAwait, changed)
	}
}

// findFingerprints returns all receipts with the given orders' numbers. It reads the whole stream, because the clock may
// have been set since an order was sent.
func findReceipts(ctx context.Context, st *jetstream.Stream, numbers []uint64) (page, error) {
	p := page{End: position{st.Identity(), st.DurableState().Last}}
	wanted := make(map[uint64]bool, len(numbers))
	for _, n := range numbers {
		wanted[n] = true
	}
	span := storage.Span{First: 1, Last: p.End.Seq}
	if len(numbers) == 0 {
		span.First = math.MaxUint64
	}
	err := scan(ctx, st, span, func(m *storage.Message) {
		if !wanted[order.NumberIn(m.Data)] {
			return
		}
		if r, ok := recordIn(m); ok {
			p.Records = append(p.Records, r)
		}
	})
	return p, err
}

// window selects the receipts after a sequence and a time, through another sequence.
type window struct {
	After   uint64    `json:"after"`
	Since   time.Time `json:"since"`
	Through uint64    `json:"through"`
}

// repeat is an order that has run twice, or although it was cancelled.
type repeat struct {
	Number  uint64    `json:"order"`
	Subject string    `json:"subject"`
	Why     string    `json:"why"`
	Stored  time.Time `json:"stored"` // of the receipt that has shown it
}

// findRepeats returns the repeats that the receipts of a window show, oldest first. It decodes a receipt before the
// window only if its number comes twice.
func findRepeats(ctx context.Context, st *jetstream.Stream, w window) (list []repeat, _ error) {
	inside := storage.Span{First: max(w.After+1, seqAt(st, w.Since)), Last: w.Through}
	counts, oldest := map[uint64]int{}, int64(math.MaxInt64)
	err := scan(ctx, st, inside, func(m *storage.Message) {
		if r, _, ok := order.ReceiptIn(m); ok {
			counts[r.Number], oldest = 0, min(oldest, r.ID().Sent)
		}
	})
	if err != nil || len(counts) == 0 {
		return nil, err
	}
	earliest := time.Unix(0, oldest).Add(-order.MaxAhead)
	related := storage.Span{First: min(inside.First, seqAt(st, earliest)), Last: w.Through}
	err = scan(ctx, st, related, func(m *storage.Message) {
		n := order.NumberIn(m.Data)
		if _, wanted := counts[n]; wanted {
			counts[n]++
		}
	})
	if err != nil {
		return nil, err
	}
	earlier := map[orderKey][]order.Receipt{}
	err = scan(ctx, st, related, func(m *storage.Message) {
		if counts[order.NumberIn(m.Data)] < 2 {
			return
		}
		r, ok := recordIn(m)
		if !ok {
			return
		}
		all, repeats := addReceipt(earlier[r.key()], r.attributed())
		earlier[r.key()] = all
		if repeats && m.Seq >= inside.First {
			v, _ := order.Settle(all)
			list = append(list, repeat{r.Number, r.Subject, v.Why, r.Stored})
		}
	})
	return list, err
}

// addReceipt adds r to the receipts of its order, and reports whether it shows a repeat that they did not.
func addReceipt(earlier []order.Receipt, r order.Receipt) (_ []order.Receipt, repeats bool) {
	for i := range earlier {
		if r.Equals(&earlier[i]) {
			return earlier, false
		}
		repeats = repeats || r.Repeats(&earlier[i])
	}
	return append(earlier, r), repeats
}

// orderKey is what a receipt must share with its order.
type orderKey struct {
	order.ID
	subject string
}

func (r *record) key() orderKey { return orderKey{r.ID(), r.Subject} }

// seqAt returns the first sequence that a stream has stored at or after a time.
func seqAt(st *jetstream.Stream, t time.Time) (seq uint64) {
	if t.IsZero() {
		return 0
	}
	_ = st.View(func(store storage.Store, _ sync.Locker) error { // the scan that follows reports a failure
		seq = store.SeqAtTime(t.UnixNano())
		return nil
	})
	return seq
}

// found has the latest receipts that match a text.
type found struct {
	Records []record `json:"records"`
	Cut     bool     `json:"cut,omitempty"` // earlier ones match too
}

func searchReceipts(ctx context.Context, st *jetstream.Stream, text string) (f found, _ error) {
	q := newQuery(text)
	err := scan(ctx, st, storage.Span{First: 1, Last: math.MaxUint64}, func(m *storage.Message) {
		if !q.mayMatchReceipt(m) {
			return
		}
		if r, ok := recordIn(m); ok && q.matches(r.Number, r.Subject, r.Text) {
			f.Records = append(f.Records, r)
		}
		if len(f.Records) == 4*MaxRows { // an order may have several
			f = found{Records: append(f.Records[:0], f.Records[2*MaxRows:]...), Cut: true}
		}
	})
	return f, err
}

func appendReceipts(ctx context.Context, st *jetstream.Stream, records []record) (none struct{}, _ error) {
	msgs := make([]storage.Message, len(records))
	for i := range records {
		msgs[i] = records[i].Message(records[i].Subject)
	}
	return none, st.Append(ctx, msgs...)
}
