package orders

import (
	"context"
	"fmt"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

func (d *dispatcher) store(ctx context.Context, receipt storage.Message) error {
	receipts, err := EnsureReceipts(d.o.Engine, d.id.Account, d.spec.Load().Import)
	if err != nil {
		return err
	}
	return receipts.Append(ctx, receipt)
}

// How long the streams of receipts keep them at least. The export's `keep` holds them beyond that at an edge.
const (
	edgeRetention = 7 * 24 * time.Hour
	hubRetention  = 30 * 24 * time.Hour // after the order's time
)

// ReceiptsConfig returns the configuration of a hub's stream for the receipts of an import.
func ReceiptsConfig(im plan.Import) api.StreamConfig {
	return api.ReceiptsConfig(plan.ReceiptsStream(im.Stream), im.Orders.Within.Value()+hubRetention, true)
}

// EnsureReceipts returns the stream in which an edge or a site has the receipts for an import, and creates it if
// necessary.
func EnsureReceipts(e *jetstream.Engine, account string, im plan.Import) (*jetstream.Stream, error) {
	cfg := api.ReceiptsConfig(plan.ReceiptsStream(im.Stream), edgeRetention, false)
	if im.PassesOrders() {
		cfg = ReceiptsConfig(im)
	}
	st, err := e.EnsureStreamOf(account, cfg)
	if err != nil {
		return nil, fmt.Errorf("cannot create the stream %s: %w", cfg.Name, err)
	}
	if !st.SharedConfig().IsReceipts() {
		return nil, fmt.Errorf("the stream %s is in use for something else: delete it, or begin `from` with another word", cfg.Name)
	}
	return st, nil
}
