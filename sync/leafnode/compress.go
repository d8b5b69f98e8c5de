package leafnode

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"
)

// Sizes of S2 blocks in bytes.
const (
	writeBlock = 64 << 10
	readBlock  = 1 << 20 // the largest that nats-server writes
)

// levels lists the modes that CompressionAuto chooses from, for ever slower lines.
var levels = []string{CompressionUncompressed, CompressionFast, CompressionBetter, CompressionBest}

func (c Compression) mode() string { return cmp.Or(c.Mode, CompressionAuto) }

func usesS2(mode string) bool { return mode == CompressionAuto || slices.Contains(levels, mode) }

func (c Compression) check() error {
	if mode := c.mode(); !usesS2(mode) && mode != CompressionOff && mode != CompressionAccept {
		return fmt.Errorf("compression %q: use off, accept, s2_auto, s2_uncompressed, s2_fast, s2_better or s2_best", mode)
	}
	return nil
}

// agree returns the mode in which this side sends, given the mode that the peer has named. Both
// sides use S2, or neither does.
func (c Compression) agree(peer string) (string, error) {
	switch own := c.mode(); {
	case own == CompressionOff, peer == "", peer == "not supported", peer == CompressionOff:
		return CompressionOff, nil
	case peer != CompressionAccept && !usesS2(peer):
		return "", fmt.Errorf("the peer asks for the unknown compression %.32q", peer)
	case own != CompressionAccept:
		return own, nil
	case peer == CompressionAccept:
		return CompressionOff, nil
	case peer == CompressionAuto:
		return CompressionFast, nil
	}
	return peer, nil
}

// level returns the mode that CompressionAuto chooses for a round-trip time.
func (c Compression) level(rtt time.Duration) string {
	limits := c.RTTThresholds
	if len(limits) == 0 {
		limits = []time.Duration{10 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond}
	}
	i := slices.IndexFunc(limits, func(d time.Duration) bool { return d > 0 && rtt <= d })
	if i < 0 {
		i = len(limits)
		if i < len(levels)-1 {
			i-- // a short list rules the higher levels out
		}
	}
	return levels[min(i, len(levels)-1)]
}

// newCompressor begins an S2 stream. A reader takes one stream after another, so the level may
// change on a connection.
func newCompressor(w io.Writer, level string) *s2.Writer {
	options := []s2.WriterOption{s2.WriterConcurrency(1), s2.WriterBlockSize(writeBlock)}
	switch level {
	case CompressionUncompressed:
		options = append(options, s2.WriterUncompressed())
	case CompressionBetter:
		options = append(options, s2.WriterBetterCompression())
	case CompressionBest:
		options = append(options, s2.WriterBestCompression())
	}
	return s2.NewWriter(w, options...)
}

func newDecompressor(r io.Reader) io.Reader {
	return s2.NewReader(r, s2.ReaderMaxBlockSize(readBlock), s2.ReaderAllocBlock(4<<10))
}
