package stream

import (
	"cmp"
	"encoding/hex"
	"iter"
	"maps"
	"slices"
	"strings"

	"petiole/internal/jetstream/command"
)

// senders indexes the positions of exports, so that nothing that one edge does costs time for all
// the others. It is not saved.
type senders struct {
	keys map[string][]string // the keys of each edge's positions
	msgs uint64              // the sum of Position.Msgs
}

// posKey returns the store key, without PrefixPos, under which the hub saves how far it has
// received an edge's stream.
func posKey(edge string, uid [16]byte) string { return edge + "/" + hex.EncodeToString(uid[:]) }

// Position returns how far this stream has stored an edge's stream. The position is immutable.
func (m *Machine) Position(edge string, uid [16]byte) (*command.Position, bool) {
	p, ok := m.positions[posKey(edge, uid)]
	return p, ok
}

// HasPositions reports whether the stream has received a batch from any edge.
func (m *Machine) HasPositions() bool { return len(m.positions) > 0 }

// Past returns the last sequence received under each of an export's earlier incarnation numbers,
// oldest first. The slice is immutable.
func (m *Machine) Past(edge string, uid [16]byte) []command.IncarnationEnd {
	return m.past[posKey(edge, uid)]
}

// LogsExports reports whether edges export to the stream, and its readers need each message.
func (m *Machine) LogsExports() bool { return len(m.positions) > 0 && !m.Config().KeepsLastValues() }

// Positions calls fn for every edge's position, in no particular order.
func (m *Machine) Positions(fn func(edge string, uid [16]byte, p *command.Position)) {
	for k, p := range m.positions {
		i := strings.LastIndexByte(k, '/')
		var uid [16]byte
		if _, err := hex.Decode(uid[:], []byte(k[i+1:])); err == nil {
			fn(k[:i], uid, p)
		}
	}
}

// RestorePosition installs the backup of an export's position if the current position is missing or
// older, and reports whether it did. key is the position's store key without PrefixPos. Call it
// only between New and the first record.
func (m *Machine) RestorePosition(key string, p *command.Position) bool {
	had := m.positions[key]
	if had != nil && (had.Incarnation > p.Incarnation || had.Incarnation == p.Incarnation && had.Through >= p.Through) {
		return false
	}
	m.setPosition(strings.Clone(key), p)
	m.dirtyPos[key] = struct{}{}
	return true
}

// loadPosition sets the position of an export to that in a stream's backup.
func (m *Machine) loadPosition(key string, p command.Position) {
	if len(p.Past) > 0 {
		m.past[key], m.dirtyPast[key] = p.Past, struct{}{}
	}
	p.Past = nil
	m.setPosition(key, &p)
	m.dirtyPos[key] = struct{}{}
}

// setPosition adds or replaces a position. It does not mark it as changed.
func (m *Machine) setPosition(key string, p *command.Position) {
	s := &m.senders
	if had := m.positions[key]; had != nil {
		s.msgs -= had.Msgs
	} else {
		if s.keys == nil {
			s.keys = map[string][]string{}
		}
		edge := key[:max(strings.LastIndexByte(key, '/'), 0)]
		s.keys[edge] = append(s.keys[edge], key)
	}
	s.msgs += p.Msgs
	m.positions[key] = p
}

// Senders yields the edges for which the stream has a position, in no particular order.
func (m *Machine) Senders() iter.Seq[string] { return maps.Keys(m.senders.keys) }

// Ingested returns the number of messages that the positions of all exports count as stored, without the
// skipped repeats.
func (m *Machine) Ingested() uint64 { return m.senders.msgs - min(m.senders.msgs, m.repeats.skipped) }

// MaxPositions limits how many streams of one edge the hub remembers an export position for. An
// edge's stream needs a new position each time it is recreated, which for a memory stream is at
// every restart.
const MaxPositions = 256

// NumPositions returns the number of an edge's streams for which this stream has saved an export
// position.
func (m *Machine) NumPositions(edge string) int { return len(m.senders.keys[edge]) }

// StoredOf returns the position of each of an edge's streams, by UID. The positions are immutable.
func (m *Machine) StoredOf(edge string) map[[16]byte]*command.Position {
	stored := map[[16]byte]*command.Position{}
	for _, key := range m.senders.keys[edge] {
		if uid, err := hex.DecodeString(key[len(edge)+1:]); err == nil && len(uid) == 16 {
			stored[[16]byte(uid)] = m.positions[key]
		}
	}
	return stored
}

// touchPosition marks an export's position as recently used, so that prunePositions drops it last.
// An export can be active even if it has sent no new message for a long time.
func (m *Machine) touchPosition(key string) {
	if p := m.positions[key]; p.Updated < m.lastTime {
		again := *p
		again.Updated = m.lastTime
		m.positions[key] = &again
		m.dirtyPos[key] = struct{}{}
	}
}

// prunePositions makes room for one more position of an edge by dropping the least recently used
// ones.
func (m *Machine) prunePositions(edge string) {
	lives := m.senders.keys[edge]
	if len(lives) < MaxPositions {
		return
	}
	slices.SortFunc(lives, func(a, b string) int {
		if c := cmp.Compare(m.positions[a].Updated, m.positions[b].Updated); c != 0 {
			return c
		}
		return strings.Compare(a, b)
	})
	excess := len(lives) - MaxPositions + 1
	for _, key := range lives[:excess] {
		m.senders.msgs -= m.positions[key].Msgs
		delete(m.positions, key)
		delete(m.past, key)
		m.marks.drop(key)
		m.repeats.drop(key)
		m.dirtyPos[key], m.dirtyPast[key] = struct{}{}, struct{}{}
	}
	m.senders.keys[edge] = slices.Delete(lives, 0, excess)
}
