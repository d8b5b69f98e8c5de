package checkpointer

import (
	"sync"
	"sync/atomic"
)

// gate blocks publishers while a budget is exceeded.
type gate struct {
	shut      atomic.Bool
	shuttings atomic.Int64 // the number of times that the gate has shut
	mu        sync.Mutex
	open      chan struct{} // this channel is closed when the gate opens; nil while the gate is open
}

func (g *gate) set(shut bool) {
	if g.shut.Load() == shut {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if shut == g.shut.Load() {
		return
	}
	if shut {
		g.shuttings.Add(1)
		g.open = make(chan struct{})
	} else {
		close(g.open)
		g.open = nil
	}
	g.shut.Store(shut)
}

// opens returns a channel that is closed when the gate opens, or nil if the gate is already open.
func (g *gate) opens() <-chan struct{} {
	if !g.shut.Load() {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open
}
