package backup

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
)

// The backup of a hub's stream has the positions of the edges' exports as its extra data: the byte
// positionsFormat and a series of [command.LoadedExport].
const (
	positionsFormat = 1
	// maxPositionBytes limits the memory that the positions in one backup need.
	maxPositionBytes = 128 << 20
	// maxPosition exceeds the bytes of one plausible position.
	maxPosition = 32 << 10
)

var (
	errPositionsDamaged = errors.New("the edges' positions in the backup are invalid, or a newer version has written them")
	errPositionsLarge   = fmt.Errorf("the edges' positions exceed %d MiB: use `hub storage backup`", maxPositionBytes>>20)
)

// positionsOf returns the positions of the exports to a stream. The caller holds the stream's lock.
func positionsOf(m *stream.Machine) (list []command.LoadedExport) {
	m.Positions(func(edge string, uid [16]byte, p *command.Position) {
		x := command.LoadedExport{Edge: edge, UID: uid, Position: *p}
		x.Past = m.Past(edge, uid)
		list = append(list, x)
	})
	return list
}

// encodePositions returns a backup's extra data. It leaves out the positions that decodePositions
// would refuse, so that one faulty edge cannot spoil the backup.
func encodePositions(list []command.LoadedExport) ([]byte, error) {
	if len(list) == 0 {
		return nil, nil
	}
	b, size := []byte{positionsFormat}, 0
	for i := range list {
		if x := &list[i]; plausible(x) {
			b, size = x.AppendTo(b), size+x.Size()
		}
	}
	if size > maxPositionBytes {
		return nil, errPositionsLarge
	}
	return b, nil
}

// decodePositions reads and checks a backup's extra data, and calls fn for one position after another.
func decodePositions(from *io.SectionReader, fn func(command.LoadedExport) error) error {
	if from.Size() == 0 {
		return nil
	}
	in := bufio.NewReaderSize(from, 2*maxPosition)
	if format, err := in.ReadByte(); err != nil || format != positionsFormat {
		return cmp.Or(err, errPositionsDamaged)
	}
	for size, perEdge := 0, map[[16]byte]int{}; ; {
		b, err := in.Peek(maxPosition)
		if len(b) == 0 && errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		r := varint.NewReader(b)
		x := command.ReadLoadedExport(&r)
		sum := sha256.Sum256([]byte(x.Edge)) // the names of all edges would need much memory
		edge := [16]byte(sum[:])
		perEdge[edge]++
		if r.Failed() || !plausible(&x) || perEdge[edge] > stream.MaxPositions {
			return errPositionsDamaged
		}
		size += x.Size()
		if size > maxPositionBytes {
			return errPositionsLarge
		}
		if err := fn(x); err != nil {
			return err
		}
		_, _ = in.Discard(len(b) - r.Len()) // these bytes are buffered
	}
}

// plausible reports whether a position could be that of a working edge. An edge continues above the
// position's incarnation and sequence, so those must be far from overflowing.
func plausible(x *command.LoadedExport) bool {
	const maxEdgeID, maxIncarnation = 255, 1 << 63
	return x.Edge != "" && len(x.Edge) <= maxEdgeID && !strings.ContainsFunc(x.Edge, func(r rune) bool { return r <= ' ' || r > '~' || r == '/' }) &&
		x.Incarnation < maxIncarnation && max(x.Through, x.Gaps, x.Msgs) < stream.MaxFirstSeq
}
