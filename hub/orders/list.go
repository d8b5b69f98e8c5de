package orders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// MaxRows limits the orders that a listing has of one stream.
const MaxRows = 10_000

// Row describes one order.
type Row struct {
	Account string    `json:"account,omitempty"`
	Stream  string    `json:"stream"`
	Number  uint64    `json:"order"`
	Sent    time.Time `json:"sent"`
	Subject string    `json:"subject"`
	Text    string    `json:"text"` // the beginning of its payload
	order.Verdict
	// Due is when the order is overdue. It is zero unless the order is open, and has a route.
	Due time.Time `json:"due,omitzero"`
	// At is when it was received, refused or cancelled.
	At time.Time `json:"at,omitzero"`
}

func (r *Row) id() order.ID { return order.ID{Number: r.Number, Sent: r.Sent.UnixNano()} }

// Selection limits a command to some streams. An empty field selects all.
type Selection struct {
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream,omitempty"`
}

// ListRequest is the request of `hub orders`.
type ListRequest struct {
	Selection
	Text string `json:"text,omitempty"` // without one, the open orders are listed
}

// Listing is the result of `hub orders`.
type Listing struct {
	Orders []Row `json:"orders"` // by stream, oldest first
	// Cut says that a stream has over [MaxRows] such orders. The listing has those that fail the check, and the latest.
	Cut bool `json:"cut,omitempty"`
}

// ErrNone is the error of a command at a hub without orders.
var ErrNone = errors.New("this hub follows no orders: give a group of the fleet file the key `orders`, and apply the file")

// selected returns the streams of a selection.
func (s *Service) selected(sel Selection) ([]accounts.StreamID, error) {
	all := s.followed()
	if len(all) == 0 {
		return nil, ErrNone
	}
	list := slices.DeleteFunc(slices.Clone(all), func(id accounts.StreamID) bool {
		return cmp.Or(sel.Account, id.Account) != id.Account || cmp.Or(sel.Stream, id.Name) != id.Name
	})
	if len(list) == 0 {
		return nil, fmt.Errorf("no stream of orders fits --stream and --account; there is %s", accounts.Label(shownAccount(all[0]), all[0].Name))
	}
	return list, nil
}

// List runs `hub orders`.
func (s *Service) List(ctx context.Context, q ListRequest) (Listing, error) {
	all := Listing{Orders: []Row{}}
	streams, err := s.selected(q.Selection)
	if err != nil {
		return all, err
	}
	for _, id := range streams {
		part, err := s.listCall().at(ctx, s, id, q.Text)
		if err != nil {
			return all, err
		}
		all.Orders, all.Cut = append(all.Orders, part.Orders...), all.Cut || part.Cut
	}
	return all, nil
}

func (s *Service) listCall() call[string, Listing] { return termCall(s, "list", (*term).list) }

// list reads the open orders before the receipts. So it has an order that is closed in between, once.
func (t *term) list(ctx context.Context, text string) (l Listing, _ error) {
	q := newQuery(text)
	if _, err := t.catchUp(ctx); err != nil {
		return l, err
	}
	open := map[order.ID]bool{} // the orders that may have receipts too
	err := t.eachOrder(func(e *entry, m *storage.Message, row func() Row) {
		if e.closed || text != "" && !q.matches(m.Seq, m.Subject, order.TextOf(m.Data)) {
			return
		}
		if e.failure != nil || e.offered {
			open[e.ID] = true
		}
		l.Orders = append(l.Orders, row())
		if len(l.Orders) >= 2*MaxRows {
			l.trim()
		}
	})
	if err != nil {
		return l, err
	}
	if text != "" {
		f, err := searchCall.at(ctx, t.Service, t.receipts, text)
		if err != nil {
			return l, err
		}
		for i := range l.Orders {
			open[l.Orders[i].id()] = true
		}
		l.Orders = append(l.Orders, t.closedRows(f.Records, open)...)
		l.Cut = l.Cut || f.Cut
	}
	l.trim()
	slices.SortFunc(l.Orders, oldestFirst)
	return l, nil
}

// trim keeps the [MaxRows] orders that matter most.
func (l *Listing) trim() {
	if len(l.Orders) > MaxRows {
		slices.SortFunc(l.Orders, failingThenNewest)
		l.Orders, l.Cut = l.Orders[:MaxRows], true
	}
}

func oldestFirst(a, b Row) int {
	return cmp.Or(a.Sent.Compare(b.Sent), cmp.Compare(a.Number, b.Number))
}

func failingThenNewest(a, b Row) int {
	switch {
	case a.Fails == b.Fails:
		return oldestFirst(b, a)
	case a.Fails:
		return -1
	}
	return 1
}

// firstRows returns a row for each of the oldest orders that keep selects, up to most. keep may use the list of open orders.
func (t *term) firstRows(most int, keep func(*entry) bool) (rows []Row, _ error) {
	err := t.eachOrder(func(e *entry, _ *storage.Message, row func() Row) {
		if len(rows) < most && keep(e) {
			rows = append(rows, row())
		}
	})
	return rows, err
}

// eachOrder calls fn under the term's lock for each order of the stream, oldest first. fn may ask for its row.
func (t *term) eachOrder(fn func(e *entry, m *storage.Message, row func() Row)) error {
	now, linkOf := t.now(), t.links()
	linkOf("") // asks other nodes, which must not happen under the term's lock
	return t.scanOpen(func(b *openOrders, e *entry, m *storage.Message) {
		fn(e, m, func() Row {
			path := b.path(e.Subject)
			row := t.row(e.ID, e.Subject, order.TextOf(m.Data), e.judge(path, now, linkOf))
			row.Due = path.Deadline(e.Order)
			return row
		})
	})
}

// scanOpen calls fn under the term's lock for each order of the stream, oldest first.
func (t *term) scanOpen(fn func(*openOrders, *entry, *storage.Message)) error {
	var failure error
	err := t.withOpen(func(b *openOrders) {
		failure = t.stream.Scan(1, func(m storage.Message) bool {
			if e := b.entries[m.Seq]; e != nil {
				fn(b, e, &m)
			}
			return true
		})
	})
	return cmp.Or(err, failure)
}

func (t *term) row(id order.ID, subj, text string, v order.Verdict) Row {
	return Row{
		Account: shownAccount(t.id),
		Stream:  t.id.Name,
		Number:  id.Number,
		Sent:    id.SentAt(),
		Subject: subj,
		Text:    text,
		Verdict: v,
	}
}

// closedRows returns a row for each order that has receipts among the records, unless it is among the open ones.
func (t *term) closedRows(records []record, isOpen map[order.ID]bool) (rows []Row) {
	receipts := map[orderKey][]order.Receipt{}
	for i := range records {
		r := &records[i]
		receipts[r.key()] = append(receipts[r.key()], r.attributed())
	}
	for key, list := range receipts {
		if !isOpen[key.ID] {
			v, decisive := order.Settle(list)
			v.Fails = false // the stream no longer has it, so nothing could cancel it
			row := t.row(key.ID, key.subject, decisive.Text, v)
			row.At = decisive.At
			rows = append(rows, row)
		}
	}
	return rows
}
