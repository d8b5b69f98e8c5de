package orders

import (
	"sync"

	"petiole/internal/fleet/order"
)

// inbox has what other goroutines tell a dispatcher.
type inbox struct {
	mu       sync.Mutex
	changed  map[order.Addressee]bool
	finished []*attempt
}

// review asks the dispatcher to look at the addressees again.
func (in *inbox) review(addressees ...order.Addressee) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.changed == nil {
		in.changed = map[order.Addressee]bool{}
	}
	for _, to := range addressees {
		in.changed[to] = true
	}
}

func (in *inbox) finish(a *attempt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.finished = append(in.finished, a)
}

// take empties the inbox. The caller owns the map.
func (in *inbox) take() (changed map[order.Addressee]bool, finished []*attempt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	changed, finished = in.changed, in.finished
	in.changed, in.finished = nil, nil
	if changed == nil {
		changed = map[order.Addressee]bool{}
	}
	return changed, finished
}
