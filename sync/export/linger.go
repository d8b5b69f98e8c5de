package export

import (
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// Lingerer is implemented by [Sources] that can defer syncs. The methods are those of [jetstream.Engine].
type Lingerer interface {
	Linger(d time.Duration, urgent func(account, stream string, subject []byte) bool) (cancel func())
	StoreDeferred()
}

var _ Lingerer = engine{}

func (s engine) Linger(d time.Duration, urgent func(account, stream string, subject []byte) bool) func() {
	return s.e.Linger(min(d, plan.MaxSyncDelay), urgent)
}

func (s engine) StoreDeferred() { s.e.StoreDeferred() }

// configured is a stream of an edge, or a site's replica.
type configured interface{ SharedConfig() *api.StreamConfig }

var _ configured = (*jetstream.Stream)(nil)

// KeepsLong reports whether the messages of src can wait for others without being removed or replaced.
func KeepsLong(src Source) bool {
	st, ok := src.(configured)
	return !ok || st.SharedConfig().KeepsLong()
}

// HasReceipts reports whether src has the receipts of orders.
func HasReceipts(src Source) bool {
	st, ok := src.(configured)
	return ok && st.SharedConfig().IsReceipts()
}
