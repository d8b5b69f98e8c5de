package tracker

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sort"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// This file counts the messages that neither a replaced computer nor its successor delivers.

// Leftover selects these messages around the replaced computer's position.
type Leftover struct {
	Pending  uint64 `json:"pending,omitempty"`  // as in [fleet.Import]
	Until    int64  `json:"until"`              // when the successor has begun, in Unix nanoseconds
	Restores bool   `json:"restores,omitempty"` // the successor delivers the earlier retained values
}

// countLeft finds the messages of b.Left. lacked is the first sequence that the replaced computer has not stored.
func (b *Backlog) countLeft(store storage.Store, filter storage.Filter, lacked uint64) error {
	l := b.Left
	storedAmong := func(last uint64) uint64 {
		if last == 0 {
			return 0
		}
		return store.NumIn(filter, []storage.Span{{First: lacked - last, Last: lacked - 1}})
	}
	back := uint64(sort.Search(int(lacked-1), func(last int) bool { return storedAmong(uint64(last)) >= l.Pending }))
	b.Msgs = l.Pending - min(l.Pending, storedAmong(back)) // the stream no longer has these
	m, err := store.LoadNext(filter, lacked-back)
	for ; err == nil && m.Time < l.Until; m, err = store.LoadNext(filter, m.Seq+1) {
		if !l.Restores || !broker.AsksToRetain(m.Header) {
			b.Msgs, b.First, b.Last = b.Msgs+1, cmp.Or(b.First, m.Seq), m.Seq
		}
	}
	if errors.Is(err, storage.ErrEOF) {
		return nil
	}
	return err
}

// noteBeginnings sets [fleet.Import.Began].
func (t *Tracker) noteBeginnings(now time.Time, invited map[id]standing) {
	for at, s := range invited {
		e := t.edges[at]
		if !s.replaces || e == nil {
			continue
		}
		for i := range e.edge.Imports {
			im := &e.edge.Imports[i]
			running := im.Current || im.Through > 0
			if im.Began.IsZero() && running && isDelivered(s.imports, im) {
				e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
				e.edge.Imports[i].Began = now.Round(0)
			}
		}
	}
}

// relievedAt returns since when another computer of the shop delivers a stream in e's place, or zero.
func (t *Tracker) relievedAt(shop *registry.Device, e *entry, stream string) time.Time {
	next := t.edges[id{idOf(&e.edge).account, shop.Key}]
	if next == nil || next == e {
		return time.Time{}
	}
	if shop.Away.To != 0 {
		return time.Unix(0, shop.Away.To)
	}
	return cmp.Or(next.edge.Import(stream), &fleet.Import{}).Began
}

// importID identifies an import of one device.
type importID struct {
	device id
	stream string
}

// leftovers has the counts of the devices whose successors inherit from them now.
type leftovers map[importID]Backlog

// countLeftovers omits the streams that do not answer. The caller holds t.mu, which is released during the count.
func (t *Tracker) countLeftovers(now time.Time, replaced []replacement) leftovers {
	asked := map[importID]Position{}
	for _, r := range replaced {
		former, next := t.edges[r.former], t.edges[r.next]
		if next == nil || next.gone || !former.awaitsHeir() {
			continue
		}
		d := t.delivering()
		for i := range former.edge.Imports {
			im := &former.edge.Imports[i]
			if im.Removed || !d.has(former, im) {
				continue
			}
			relieved := t.relievedAt(d[former.edge.ID], former, im.Stream)
			p, until := positionOf(r.former.account, im), cmp.Or(relieved, now)
			if created, _, _ := t.lifeOf(p.Account, p.Stream); created.After(former.edge.Seen) { // it has an earlier stream of that name
				p.Through = 0
			}
			p.Left = Leftover{Pending: im.Pending, Until: until.UnixNano(), Restores: true}
			asked[importID{r.former, im.Stream}] = p
		}
	}
	if len(asked) == 0 {
		return nil
	}
	t.mu.Unlock()
	defer t.mu.Lock()
	left, counts := leftovers{}, t.o.Count(slices.Collect(maps.Values(asked)))
	for im, p := range asked {
		if i := slices.IndexFunc(counts, func(b Backlog) bool { return b.Position == p }); i >= 0 {
			left[im] = counts[i]
		}
	}
	return left
}

// loseUndelivered records what replaced hardware has left. Without a count, that is its whole backlog.
func (e *entry) loseUndelivered(now time.Time, d delivering, left leftovers) {
	e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
	for i := range e.edge.Imports {
		im := &e.edge.Imports[i]
		if b, counted := left[importID{idOf(&e.edge), im.Stream}]; counted {
			addLost(now, im, b.Msgs)
			if b.Last > 0 {
				account := streamKey(b.Account, b.Stream).Account
				im.Skipped = im.Skipped.Join(fleet.Skipped{Account: account, Subject: b.Filter, First: b.First, Last: b.Last})
			}
		} else if d.has(e, im) {
			addLost(now, im, im.Lacks+im.Pending)
		}
	}
}
