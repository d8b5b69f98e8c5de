package imports

import (
	"fmt"
	"slices"

	"petiole/internal/jetstream/api"
)

// This file has what a site's import of orders adds to a swap.

// maxSuperseded bounds [api.ImportState.Superseded]. An edge that has missed more of the site's starts is held.
const maxSuperseded = 64

// carriesOfficeOrders reports whether s has the orders that a head office sends through a site.
func (s *Import) carriesOfficeOrders() bool { return s.replica.Config().Import.OrdersWithin > 0 }

// supersededAfter returns [api.ImportState.Superseded] for s, which replaces old.
func (s *Import) supersededAfter(old Stream) (ids []uint64) {
	if !s.carriesOfficeOrders() {
		return nil
	}
	r := old.Replica()
	if im := r.Config().Import; im != nil {
		ids = slices.Clone(im.Local.Superseded)
	}
	r.Lock()
	defer r.Unlock()
	epochs := r.Machine.Copies().Epochs("")
	for _, e := range epochs[max(len(epochs)-maxSuperseded, 0):] {
		if !slices.Contains(ids, e.ID) {
			ids = append(ids, e.ID)
		}
	}
	return ids[max(len(ids)-maxSuperseded, 0):]
}

// takesOver reports whether the import cfg may replace the site's own stream of that name. `fleet apply` creates one
// if the site has not heard of head office's orders yet.
func takesOver(cfg *api.StreamConfig, own Stream) bool {
	return cfg.Import.OrdersWithin > 0 && own.Replica().Config().IsOrders()
}

// checkClosed returns an error if the site's own stream has open orders.
func checkClosed(own Stream) error {
	r := own.Replica()
	st := r.Store.State()
	if st.Msgs == 0 {
		return nil
	}
	return fmt.Errorf("head office's orders wait until the site's own are closed (open: %d, the oldest is order %d): let them be received, "+
		"or run `hub orders cancel` at the site; `hub orders` lists them there", st.Msgs, st.First)
}

// takeOver prepares s to replace the site's own stream of orders, which then takes no publishes. The caller holds the
// consumers' lock, and calls resume after the swap, also after a failure.
func (s *Import) takeOver(own Stream) (resume func(), _ error) {
	svc := own.Serving()
	if svc == nil {
		return func() {}, ErrNotSwapped
	}
	svc.Intake.Withdraw()
	resume = func() { _ = svc.Intake.Resubscribe() } // the subjects are valid, and a replaced stream ignores it
	if err := s.importer.o.Order.Commit(); err != nil {
		return resume, err
	}
	if err := checkClosed(own); err != nil {
		return resume, err
	}
	superseded := s.supersededAfter(own)
	return resume, s.updateLocked(func(cfg *api.StreamConfig) { cfg.Import.Local.Superseded = superseded })
}
