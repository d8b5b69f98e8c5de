package orders

import (
	"encoding/json"
	"sync"
	"time"

	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/metadb"
	"petiole/sync/imports"
)

// linkGrace is how long a started edge waits for its hub. Meanwhile it may learn of cancellations, and of orders that
// the other edge of a pair has delivered.
const linkGrace = time.Minute

// Why a gate is closed.
const (
	awaitsStart   = "the edge has just started, and first asks its hub for cancellations"
	awaitsRestore = "the edge's store was restored, so only its hub knows which orders have run"
	isRetired     = "the hub has replaced or revoked this computer"
)

// gate decides whether the edge may offer the orders of an import, and by which clock. It is safe for concurrent use.
type gate struct {
	o       Options
	key     string
	began   time.Time
	changed lifecycle.Signal

	mu        sync.Mutex
	saved     gateRecord
	record    gateRecord
	feeding   bool      // the hub has opened the import's feed
	passed    bool      // the wait after the start is over
	hubTime   time.Time // the hub's clock at the time heardAt; zero until the first link
	heardAt   time.Time
	collected bool
}

// gateRecord is the part of a gate that outlasts a restart.
type gateRecord struct {
	Restored time.Time `json:"restored,omitzero"` // the store's latest restore after which the hub was heard
	Retired  bool      `json:"retired,omitempty"`
}

const gateBucket = "orders"

func newGate(o Options, id accounts.StreamID) *gate {
	g := &gate{o: o, key: id.Account + " " + id.Name, began: time.Now(), changed: lifecycle.NewSignal()}
	if doc, err := o.Engine.Meta().Get(gateBucket, g.key); err == nil {
		_ = json.Unmarshal(doc, &g.record) // without the record, a restored edge waits for its hub once more
	}
	g.saved = g.record
	return g
}

func (g *gate) change(edit func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	edit()
	g.changed.Wake()
}

func (g *gate) granted(c imports.OrdersGrant) {
	g.change(func() {
		g.feeding, g.collected = true, c.Collected
		g.record.Retired = g.record.Retired || c.Collected
		if !c.HubTime.IsZero() {
			g.hubTime, g.heardAt = hubTime(c, g.o.Now()), time.Now()
		}
		if c.Held { // it will hear no more
			g.open()
		}
	})
}

// maxDelay limits [imports.OrdersGrant.Delay]. After that time the link would have ended, so the hub has waited with its answer.
const maxDelay = time.Minute

// hubTime returns the hub's present time. That is the edge's own if it may be right, and otherwise the latest possible
// one, so that no order runs late.
func hubTime(c imports.OrdersGrant, own time.Time) time.Time {
	latest := c.HubTime.Add(min(c.Delay, maxDelay))
	if own.Before(c.HubTime) || own.After(latest) {
		return latest
	}
	return own.Round(0)
}

func (g *gate) current() { g.change(g.open) }

// open ends the waits for the hub. The caller holds mu.
func (g *gate) open() {
	g.passed = true
	g.record = gateRecord{Restored: g.o.Engine.RestoredAt(), Retired: g.collected}
}

func (g *gate) ended() { g.change(func() { g.feeding = false }) }

func (g *gate) retire() { g.change(func() { g.record.Retired = true }) }

// closed returns why the edge must offer nothing now, or "".
func (g *gate) closed() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.feeding && time.Since(g.began) >= linkGrace {
		g.passed = true
	}
	switch {
	case g.record.Retired:
		return isRetired
	case !g.record.Restored.Equal(g.o.Engine.RestoredAt()):
		return awaitsRestore
	case !g.passed:
		return awaitsStart
	}
	return ""
}

// now returns the time by which orders are judged. byHub is false if that is the edge's own clock.
func (g *gate) now() (now time.Time, byHub bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hubTime.IsZero() {
		return g.o.Now(), false
	}
	return g.hubTime.Add(time.Since(g.heardAt)), true
}

// save stores the record if it has changed. Only the dispatcher's goroutine calls it.
func (g *gate) save() error {
	g.mu.Lock()
	record, saved := g.record, g.saved
	g.mu.Unlock()
	if record.Retired == saved.Retired && record.Restored.Equal(saved.Restored) {
		return nil
	}
	doc, _ := json.Marshal(record) // cannot fail
	if err := g.o.Engine.Meta().Put(gateBucket, metadb.KV{Key: g.key, Value: doc}); err != nil {
		return err
	}
	g.change(func() { g.saved = record })
	return nil
}
