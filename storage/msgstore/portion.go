package msgstore

import (
	"runtime"
	"sync"

	"petiole/storage/stamp"
)

// Compression is most of a large checkpoint's work, so several cores share it. Each packs a portion of the messages,
// and the checkpoint stores their chunks in order. A portion's last chunk is not full, which costs up to 3% of the file.

// maxPackers bounds the packers of one checkpoint. With as many, it keeps up with the goroutine that applies the log.
const maxPackers = 4

func packers() int { return min(runtime.GOMAXPROCS(0), maxPackers) }

// portion is a run of messages below tailBytes.
type portion struct {
	from unwritten
	n    int
}

// cut takes the next portion, which may be empty. Those of all packers together fill a transaction at most.
func (w *writer) cut() portion {
	p := portion{from: w.unwritten}
	p.from.expander = stamp.Expander{} // the two must not share its memory
	for left := w.ds.slice / packers(); w.more && left >= 0; p.n++ {
		size := recordSize(&w.m)
		if size >= tailBytes {
			break
		}
		left -= size
		w.next()
	}
	return p
}

func (p *portion) addTo(to *packer) error {
	for range p.n {
		if err := to.add(&p.from.m); err != nil {
			return err
		}
		p.from.next()
	}
	return nil
}

// addPortions adds a portion through the checkpoint's own packer, and one more for each further core.
func (w *writer) addPortions(p *packer) error {
	own := w.cut()
	var wg sync.WaitGroup
	defer wg.Wait()
	busy := 0
	for ; busy < packers()-1; busy++ {
		further := w.cut()
		if further.n == 0 {
			break
		}
		h := w.helper(busy)
		wg.Go(func() { h.pack(&further) })
	}
	if err := own.addTo(p); err != nil || busy == 0 {
		return err
	}
	if err := p.flush(); err != nil {
		return err
	}
	wg.Wait()
	for _, h := range w.helpers[:busy] {
		for _, c := range h.chunks {
			if err := p.sink.putChunk(c.base, c.last, append(w.mem.take(len(c.value)), c.value...)); err != nil {
				return err
			}
		}
	}
	return nil
}

// helper packs portions beside a checkpoint. It is the sink of its own packer.
type helper struct {
	packer *packer
	mem    arena
	chunks []packedChunk
}

type packedChunk struct {
	base, last uint64
	value      []byte
}

// helper returns the checkpoint's helper with that index, or adds it as the next one.
func (w *writer) helper(i int) *helper {
	if i == len(w.helpers) {
		h := new(helper)
		h.packer = w.ds.newPacker(h, &h.mem)
		h.packer.z.encoder = i + 1
		w.helpers = append(w.helpers, h)
	}
	return w.helpers[i]
}

// pack replaces the helper's chunks with those of a portion.
func (h *helper) pack(p *portion) {
	h.mem.reset()
	h.chunks = h.chunks[:0]
	_ = p.addTo(h.packer) // only a sink can fail
	_ = h.packer.flush()
}

func (h *helper) chunkBase(seq uint64) (uint64, error) { return seq, nil }

func (h *helper) putChunk(base, last uint64, v []byte) error {
	h.chunks = append(h.chunks, packedChunk{base, last, v})
	return nil
}
