package frame

import (
	"bytes"
	"fmt"
	"sync"
	"weak"

	"github.com/klauspost/compress/zstd"
)

// Limits of zstd on a lane, in bytes.
const (
	zstdWindow = 256 << 10
	// historySize is the most that each end keeps of a lane's earlier frames.
	historySize = zstdWindow - MaxFrame
	// Batches outside these sizes are sent as they are.
	minRepack = 256
	maxRepack = 2 << 20
	// A batch counts as shrunk if it loses one byte in minSaving. The records around random payloads save less.
	minSaving = 16
	// minBlock is the size from which a column repays entropy tables of its own.
	minBlock = 128
)

// historyFactor bounds the history that a payload uses, as a multiple of its size. The encoder indexes
// the history for each frame, so small frames would cost too much time.
const historyFactor = 32

// history holds the latest expanded payloads of a lane. It is the same at both ends.
type history []byte

func (h *history) add(payload []byte) {
	kept := (*h)[max(len(*h)+len(payload)-historySize, 0):]
	if need := len(kept) + len(payload); need > cap(*h) {
		*h = make([]byte, 0, min(3*need, historySize))
	}
	*h = append(append((*h)[:0], kept...), payload...)
}

// Forget is a whole frame that only ends the lane's history. A [Reader] does not return it.
var Forget = Append(nil, typeForget, nil, false)

// Packer compresses the batches of one lane with zstd. Between calls it holds no buffer but the history. The
// zero value is ready to use. It is not safe for concurrent use.
type Packer struct {
	history history
	plain   backoff
}

// Holds reports whether there is a history.
func (p *Packer) Holds() bool { return p.history != nil }

// Reset ends the history. The caller must call it for each frame that it sends without Repack.
func (p *Packer) Reset() { p.history = nil }

// Repack takes the frames of one content, and returns those to send in their place. These are the
// same frames, unless they hold a batch that zstd makes smaller.
//
// keep decides whether both ends keep the history for the next batch.
func (p *Packer) Repack(frames []byte, l *Layout, keep func(batch []byte) bool) []byte {
	h := p.history
	p.history = nil
	if len(frames) < HeaderSize || frames[0]&briefBit != 0 || Type(frames[4]) != l.Type {
		return frames
	}
	repeats := frames[5]&FlagS2 != 0 // where S2 has found nothing, a history seldom repays its time
	if len(frames) > maxRepack || len(frames) < minRepack && !repeats {
		return frames
	}
	if !repeats && len(frames) >= largeBatch && !p.plain.try() {
		return frames
	}
	e := encoders.Get().(*encoder)
	defer encoders.Put(e)
	if !e.load(frames, l) {
		return frames
	}
	kept := repeats && keep(e.content)
	packed, err := e.encode(l.Type, &h, kept)
	if err != nil || len(packed) >= len(frames) {
		return frames
	}
	if len(frames)-len(packed) >= len(frames)/minSaving {
		p.plain.shrunk()
	}
	if kept {
		p.history = h
	}
	return bytes.Clone(packed)
}

// encoder is the working memory of one call of Repack. It is reset for each frame, so no lane's output
// depends on another lane's data.
type encoder struct {
	zstd    *zstd.Encoder
	content []byte
	cols    [columns][]byte
	out     bytes.Buffer
}

var encoders = sync.Pool{New: func() any {
	// The next level saves a twentieth of the bytes, and takes twice the time and memory.
	z, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithAllLitEntropyCompression(true),
		zstd.WithWindowSize(zstdWindow), zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true))
	if err != nil {
		panic(err) // the options are constant
	}
	return &encoder{zstd: z}
}}

// load expands frames into e.content and e.cols. It reports whether they hold exactly one batch.
func (e *encoder) load(frames []byte, l *Layout) bool {
	in := bytes.NewReader(frames)
	r := Reader{r: in, limit: maxRepack, Handles: func(Type) bool { return true }}
	var err error
	_, e.content, err = r.Next(e.content)
	return err == nil && in.Len() == 0 && l.split(&e.cols, e.content)
}

// encode returns e.cols as frames, in a buffer that it reuses.
func (e *encoder) encode(t Type, h *history, keep bool) ([]byte, error) {
	var starts [columns]int
	e.content, starts = appendColumns(e.content[:0], &e.cols)
	e.out.Reset()
	for from := 0; from < len(e.content); t = TypeContinue {
		to := len(e.content)
		flags := FlagZstd
		if to-from > MaxPayload {
			to = from + MaxPayload - minBlock // leave room for zstd's headers, if nothing compresses
			flags |= FlagMore | FlagHistory
		} else if keep {
			flags |= FlagHistory
		}
		at := e.out.Len()
		e.out.Write(make([]byte, HeaderSize))
		if err := e.compress(from, to, starts, *h); err != nil {
			return nil, err
		}
		if e.out.Len()-at > MaxFrame {
			return nil, ErrTooLarge
		}
		seal(e.out.Bytes()[at:], t, flags)
		if flags&FlagHistory != 0 {
			h.add(e.content[from:to])
		}
		from = to
	}
	return e.out.Bytes(), nil
}

// compress writes e.content[from:to] to e.out as one zstd frame, with a block for each long column.
func (e *encoder) compress(from, to int, starts [columns]int, h history) error {
	h = h[max(len(h)-historyFactor*(to-from), 0):] // offsets count from the end, so the peer need not know
	if err := e.zstd.ResetWithOptions(&e.out, zstd.WithEncoderDictRaw(0, h)); err != nil {
		return err
	}
	for _, start := range starts {
		if start < from+minBlock || start >= to {
			continue
		}
		if _, err := e.zstd.Write(e.content[from:start]); err != nil {
			return err
		}
		if err := e.zstd.Flush(); err != nil {
			return err
		}
		from = start
	}
	if _, err := e.zstd.Write(e.content[from:to]); err != nil {
		return err
	}
	return e.zstd.Close()
}

// scratch holds buffers for one payload.
var scratch = sync.Pool{New: func() any { return new([MaxFrame]byte) }}

// zstdDecoder returns a decoder with the lane's history. The reader holds it weakly: a busy lane reuses
// it, and the garbage collector takes it from a lane that waits. It has no goroutine, and needs no Close.
func (r *Reader) zstdDecoder() (*zstd.Decoder, error) {
	dictionary := zstd.WithDecoderDictRaw(0, r.history)
	if z := r.decoder.Value(); z != nil {
		return z, z.ResetWithOptions(nil, dictionary)
	}
	z, err := zstd.NewReader(nil, dictionary, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(zstdWindow), zstd.WithDecodeAllCapLimit(true))
	r.decoder = weak.Make(z)
	return z, err
}

// expandZstd appends what wire expands to. It decodes into a buffer of a fixed size, whatever size
// the payload claims.
func (r *Reader) expandZstd(buf, wire []byte, flags uint8) ([]byte, error) {
	z, err := r.zstdDecoder()
	if err != nil {
		return buf, err
	}
	room := scratch.Get().(*[MaxFrame]byte)
	defer scratch.Put(room)
	payload, err := z.DecodeAll(wire, room[:0])
	if err != nil {
		return buf, fmt.Errorf("zstd payload: %w: %w", err, ErrMalformed)
	}
	at := len(buf)
	if len(payload) > MaxPayload || at+len(payload) > min(r.limit, maxRepack+MaxFrame) {
		return buf, fmt.Errorf("zstd payload expands to %d bytes: %w", at+len(payload), ErrTooLarge)
	}
	if flags&FlagHistory != 0 {
		r.history.add(payload)
	} else {
		r.DropHistory()
	}
	buf = grow(buf, len(payload))
	copy(buf[at:], payload)
	return buf, nil
}

// joinColumns turns the expanded content of zstd frames back into a batch, in place.
func (r *Reader) joinColumns(t Type, content []byte) ([]byte, error) {
	if t != r.Zstd.Type {
		return content, fmt.Errorf("%v with zstd: %w", t, ErrMalformed)
	}
	if r.history != nil && r.release == nil && r.Keep != nil {
		var err error
		r.release, err = r.Keep()
		if err != nil {
			return content, err
		}
	}
	room := scratch.Get().(*[MaxFrame]byte)
	defer scratch.Put(room)
	return r.Zstd.join(content[:0], append(room[:0], content...))
}

// DropHistory ends the history. A caller that has set Keep calls it when the lane has ended.
func (r *Reader) DropHistory() {
	if r.release != nil {
		r.release()
	}
	r.history, r.release = nil, nil
}
