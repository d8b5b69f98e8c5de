package natsformat

import "slices"

// tombstoneWindow is the number of tombstones that a reader keeps in memory between two scans.
const tombstoneWindow = 1 << 20

// tombstones tells which messages a later record deletes. A tombstone may be in any later block, and a stream
// may have any number of them. So this type keeps only the lowest ones, and scans the blocks again for the next.
type tombstones struct {
	stream string
	blocks []block
	fileOf blockFiles
	window int

	lowest  []uint64 // ascending
	through uint64   // lowest has all tombstones from the last query up to this sequence
	scanner scanner
}

// has reports whether seq has a tombstone. The argument must rise from call to call.
func (t *tombstones) has(seq uint64) (bool, error) {
	if seq > t.through {
		if err := t.collect(seq); err != nil {
			return false, err
		}
	}
	for len(t.lowest) > 0 && t.lowest[0] < seq {
		t.lowest = t.lowest[1:]
	}
	return len(t.lowest) > 0 && t.lowest[0] == seq, nil
}

func (t *tombstones) collect(from uint64) error {
	defer t.scanner.close()
	t.lowest, t.through = nil, maxSequence
	for i := range t.blocks {
		if t.blocks[i].highestTombstone < from {
			continue
		}
		if err := t.scanner.open(t.stream, t.blocks[i].number, t.fileOf(&t.blocks[i])); err != nil {
			return err
		}
		for {
			r, err := t.scanner.next(false)
			if err != nil {
				return err
			}
			if r == nil {
				break
			}
			if r.tombstone && from <= r.sequence && r.sequence <= t.through {
				t.lowest = append(t.lowest, r.sequence)
				if len(t.lowest) == 2*t.window {
					t.trim()
				}
			}
		}
	}
	t.trim()
	return nil
}

func (t *tombstones) trim() {
	slices.Sort(t.lowest)
	t.lowest = slices.Compact(t.lowest)
	if len(t.lowest) > t.window {
		t.lowest = t.lowest[:t.window]
		t.through = t.lowest[t.window-1]
	}
}
