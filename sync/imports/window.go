package imports

import "time"

// The bounds on the batches that the hub sends before the edge has confirmed them. A batch of small messages
// takes few bytes, so a long line needs many.
const (
	minWindow = 4
	maxWindow = 32
	// windowBytes bounds the frames of more than minWindow batches.
	windowBytes = 4 << 20
	// prompt is the time for a confirmation within which the window grows. A slow line keeps a small one.
	prompt = 2 * time.Second
)

// sent describes a batch that the edge has yet to confirm.
type sent struct {
	at      time.Time
	through uint64
	msgs    int
	bytes   int // of its frames
	current bool
}

// window holds a feed's unconfirmed batches, the oldest first. The zero value is empty.
type window struct {
	batches []sent
	extra   int // how many more than minWindow it may have
}

// full reports whether the next batch has to wait.
func (w *window) full() bool {
	var bytes int
	for _, b := range w.batches {
		bytes += b.bytes
	}
	return len(w.batches) >= minWindow+w.extra || len(w.batches) >= minWindow && bytes >= windowBytes
}

// confirm removes the oldest batch, and returns it.
func (w *window) confirm(now time.Time) sent {
	b := w.batches[0]
	w.batches = w.batches[1:]
	if now.Sub(b.at) < prompt && !b.current {
		w.extra = min(w.extra+1, maxWindow-minWindow)
	} else {
		w.extra = max(w.extra-1, 0)
	}
	return b
}
