package routes

import (
	"sync"

	"petiole/hub/cluster/peering"
)

// echoEvery is the number of bytes after which a node asks for an echo, while a consumer delivers to a
// leaf of the other node. At most twice as many are under way.
const echoEvery = 1 << 20

// window tracks how far the other node has read the messages lane.
type window struct {
	mu     sync.Mutex
	asked  int64         // the lane's offset at the last request for an echo
	echoed chan struct{} // closed by the echo; nil if none is awaited
}

// WindowFull implements [broker.Windowed].
func (n *node) WindowFull() <-chan struct{} {
	w, out := &n.window, n.out[messages]
	w.mu.Lock()
	defer w.mu.Unlock()
	end := out.End()
	if end-w.asked <= echoEvery {
		return nil
	}
	if w.echoed != nil {
		return w.echoed
	}
	w.asked, w.echoed = end, make(chan struct{})
	out.Send(peering.TypeEcho, nil)
	return nil
}

func (w *window) onEcho() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.echoed != nil {
		close(w.echoed)
		w.echoed = nil
	}
}
