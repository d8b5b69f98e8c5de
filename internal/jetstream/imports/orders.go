package imports

import "slices"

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
