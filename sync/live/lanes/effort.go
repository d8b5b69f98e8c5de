package lanes

import (
	"petiole/sync/live/traffic"
	"petiole/sync/priority"
)

// On most lines bytes are scarce, and a writer compresses every frame. On a very fast one the processor is.

const (
	ampleLine  = 16 << 20 // bytes per second: more than a line of 100 Mbit/s carries
	skipFrames = 31       // how many frames stay plain after one that has hardly shrunk

	// A batch no longer expires, so on a slow line it holds only what the line carries in batchSeconds.
	batchSeconds = 2
	minBatch     = 1000 // bytes
)

// effort decides how a lane's writer trades bytes for processor time. It does no I/O.
type effort struct {
	ample bool // the line is very fast, and has no budget
	skip  int  // the frames that still stay plain
	line  int  // the bytes that the line carries in a second; 0 if that is unknown, or the messages do not expire
}

// observe takes the lane's speed, the line's speed and the link's limits before each batch.
func (e *effort) observe(s speed, line int, limits priority.Limits) {
	e.line = line
	e.ample = s >= ampleLine && limits == priority.Limits{}
}

// batchSize returns how many bytes the writer takes from its queue. The peer writes to its subscribers
// once for each batch.
func (e *effort) batchSize() int {
	switch {
	case e.ample:
		return 2 * traffic.PartSize
	case e.line > 0:
		return min(max(batchSeconds*e.line, minBatch), traffic.PartSize)
	}
	return traffic.PartSize
}

func (e *effort) compresses() bool { return !e.ample || e.skip == 0 }

// wrote takes the sizes of a frame's content and of the frame.
func (e *effort) wrote(content, wire int) {
	switch {
	case e.skip > 0:
		e.skip--
	case content >= traffic.PartSize/4 && wire > content-content/8:
		e.skip = skipFrames
	}
}
