package stream

import (
	"encoding/binary"
	"hash/crc32"
	"iter"
	"slices"
	"strings"
	"time"

	"petiole/storage"
)

// The TTL index lists the messages that have a TTL, so that the server need not read all messages
// when it starts. It is saved as a head and a series of blocks, and is derived from the messages,
// so replicas need not agree on it. An older version does not update the index. So the head records
// the last sequence covered, and at a start the machine reads the messages after that. If head and
// blocks disagree, or a repair has restored messages, it reads all messages and rebuilds the index.
const (
	// KeyTTLs is the store key of the TTL index's head. The value is a version, followed by three
	// uvarints: the store's last sequence, its number of messages, and the sum of the blocks'
	// checksums.
	KeyTTLs = "ttls"
	// PrefixTTLs, followed by an 8-byte number, is the store key of a block of the TTL index. A
	// block has three varints per message: the differences of its sequence, time and TTL from those
	// of the previous message.
	PrefixTTLs = "t/"

	ttlsVersion = 1
	// ttlBlockLen is the number of messages in a full block.
	ttlBlockLen = 512
)

// ttlRecord is a message with a time to live.
type ttlRecord struct {
	seq  uint64
	time int64
	ttl  time.Duration
}

type ttlBlock struct {
	key   string
	data  []byte
	n     int
	last  ttlRecord
	sum   uint32 // checksum of the block's store key and data; out of date while dirty is set
	dirty bool
	saved bool // a checkpoint has written this block
}

func (b *ttlBlock) add(r ttlRecord) {
	b.data = binary.AppendVarint(b.data, int64(r.seq-b.last.seq))
	b.data = binary.AppendVarint(b.data, r.time-b.last.time)
	b.data = binary.AppendVarint(b.data, int64(r.ttl-b.last.ttl))
	b.n, b.last, b.dirty = b.n+1, r, true
}

func (b *ttlBlock) checksum() uint32 {
	return crc32.Update(crc32.ChecksumIEEE([]byte(b.key)), crc32.IEEETable, b.data)
}

// ttlRecords yields the messages in a block's data.
func ttlRecords(data []byte) iter.Seq[ttlRecord] {
	return func(yield func(ttlRecord) bool) {
		var r ttlRecord
		for {
			var d [3]int64
			for i := range d {
				n := 0
				d[i], n = binary.Varint(data)
				if n <= 0 {
					return
				}
				data = data[n:]
			}
			r = (ttlRecord{r.seq + uint64(d[0]), r.time + d[1], r.ttl + time.Duration(d[2])})
			if !yield(r) {
				return
			}
		}
	}
}

// ttlIndex lists every message with a TTL. It may also list removed messages.
type ttlIndex struct {
	blocks  []*ttlBlock
	next    uint64   // number of the next block
	look    int      // the block that is checked next for entries of removed messages
	dropped []string // store keys of dropped blocks, which the next checkpoint deletes
	head    []byte   // the value under KeyTTLs as of the last checkpoint
}

// restore loads one entry of the store's key-value state, and reports whether the entry belongs to
// the TTL index.
func (x *ttlIndex) restore(key string, value []byte) bool {
	if key == KeyTTLs {
		x.head = slices.Clone(value)
		return true
	}
	number, ok := strings.CutPrefix(key, PrefixTTLs)
	if !ok || len(number) != 8 {
		return false
	}
	b := &ttlBlock{key: strings.Clone(key), data: slices.Clone(value), saved: true}
	for r := range ttlRecords(b.data) {
		b.n, b.last = b.n+1, r
	}
	b.sum = b.checksum()
	x.blocks, x.next = append(x.blocks, b), max(x.next, binary.BigEndian.Uint64([]byte(number))+1)
	return true
}

// through returns the last sequence that a restored index covers. ok is false if the index does not
// match the store.
func (x *ttlIndex) through(st storage.State) (seq uint64, ok bool) {
	if len(x.head) == 0 || x.head[0] != ttlsVersion {
		return 0, false
	}
	last, n := binary.Uvarint(x.head[1:])
	msgs, _ := binary.Uvarint(x.head[1+max(n, 0):])
	intact := slices.Equal(x.head, x.encodeHead(storage.State{Last: last, Msgs: msgs}))
	return last, intact && last <= st.Last && st.Msgs <= msgs+(st.Last-last)
}

func (x *ttlIndex) encodeHead(st storage.State) []byte {
	var sum uint64
	for _, b := range x.blocks {
		if b.dirty {
			b.sum = b.checksum()
		}
		sum += uint64(b.sum)
	}
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint([]byte{ttlsVersion}, st.Last), st.Msgs), sum)
}

// add adds a message to the index. Whenever it starts a new block, it checks two blocks' worth of
// old entries for removed messages, so that the index stays small.
func (x *ttlIndex) add(r ttlRecord, exists func(seq uint64) bool) {
	if n := len(x.blocks); n == 0 || x.blocks[n-1].n >= ttlBlockLen {
		x.review(2*ttlBlockLen, exists)
		x.blocks = append(x.blocks, &ttlBlock{key: string(binary.BigEndian.AppendUint64([]byte(PrefixTTLs), x.next))})
		x.next++
	}
	x.blocks[len(x.blocks)-1].add(r)
}

// review drops the entries of removed messages from the next blocks. It looks at about n entries.
func (x *ttlIndex) review(n int, exists func(seq uint64) bool) {
	for left := len(x.blocks); left > 0 && n > 0; left-- {
		x.look %= len(x.blocks)
		n -= x.blocks[x.look].n
		x.reviewNext(exists)
	}
}

// reviewNext examines the next block of the index. If half of the block's messages have been
// removed, it rewrites the block without them. If all have, it drops the block.
func (x *ttlIndex) reviewNext(exists func(seq uint64) bool) {
	b := x.blocks[x.look]
	kept := ttlBlock{key: b.key, saved: b.saved}
	for r := range ttlRecords(b.data) {
		if exists(r.seq) {
			kept.add(r)
		}
	}
	if kept.n == 0 {
		x.drop(x.look, x.look+1)
		return
	}
	if kept.n <= b.n/2 {
		*b = kept
	}
	x.look++
}

func (x *ttlIndex) drop(from, to int) {
	for _, b := range x.blocks[from:to] {
		if b.saved {
			x.dropped = append(x.dropped, b.key)
		}
	}
	x.blocks = slices.Delete(x.blocks, from, to)
}

func (x *ttlIndex) reset() { x.drop(0, len(x.blocks)) }

// changes appends the entries of the TTL index that the next checkpoint must write. head is the
// value for KeyTTLs, and is nil while the index is incomplete.
func (x *ttlIndex) changes(kvs []storage.KV, head []byte) []storage.KV {
	for _, key := range x.dropped {
		kvs = append(kvs, storage.KV{Key: key})
	}
	for _, b := range x.blocks {
		if b.dirty {
			kvs = append(kvs, storage.KV{Key: b.key, Value: slices.Clone(b.data)})
		}
	}
	if !slices.Equal(head, x.head) {
		kvs = append(kvs, storage.KV{Key: KeyTTLs, Value: head})
	}
	return kvs
}

// saved clears the change flags after a checkpoint has taken the changes.
func (x *ttlIndex) saved(head []byte) {
	for _, b := range x.blocks {
		if b.dirty {
			b.sum, b.dirty, b.saved = b.checksum(), false, true
		}
	}
	x.dropped, x.head = nil, head
}

// touch makes the next checkpoint write the whole index.
func (x *ttlIndex) touch() {
	for _, b := range x.blocks {
		b.dirty = true
	}
	if x.head != nil {
		x.head = []byte{0} // this differs from every valid head and from nil, so the next checkpoint rewrites the head
	}
}

// ttlHead returns the current value for KeyTTLs, or nil if the TTL index is incomplete.
func (m *Machine) ttlHead() []byte {
	if !m.cfg.AllowMsgTTL || !m.ttls.complete && m.removing(findTTLs) {
		return nil
	}
	return m.index.encodeHead(m.store.State())
}

// loadTTLs restores the messages' TTLs from the TTL index, and reads the messages that the index
// does not cover.
func (m *Machine) loadTTLs() error {
	st := m.store.State()
	through, ok := m.index.through(st)
	if !ok || !m.cfg.AllowMsgTTL {
		through = 0
		m.index.reset()
	}
	m.scheduleTTLs()
	if !m.cfg.AllowMsgTTL || st.Msgs == 0 || through == st.Last {
		return nil
	}
	m.scanned = true
	return m.readTTLs(through + 1)
}

// scheduleTTLs computes the expiry time of each message in the TTL index.
func (m *Machine) scheduleTTLs() {
	m.ttls = ttls{complete: true}
	for _, b := range m.index.blocks {
		for r := range ttlRecords(b.data) {
			if m.store.Has(r.seq) {
				m.ttls.add(r.seq, m.ages.stored(r.seq, r.time), r.ttl)
			}
		}
	}
}

// readTTLs reads the stored messages, starting at the given sequence, and registers those that have
// a TTL.
func (m *Machine) readTTLs(from uint64) error {
	return storage.RangeIntact(m.store, from, func(msg storage.Message) bool {
		if ttl := headerTTL(msg.Header); ttl != 0 {
			m.addTTL(&msg, m.ages.stored(msg.Seq, msg.Time), ttl)
		}
		return true
	})
}

// addTTL registers a message's TTL. stored is its store time on the age clock.
func (m *Machine) addTTL(msg *storage.Message, stored int64, ttl time.Duration) {
	m.ttls.add(msg.Seq, stored, ttl)
	m.index.add(ttlRecord{msg.Seq, msg.Time, ttl}, m.store.Has)
}

// Scanned reports whether New had to read messages to find their TTLs or schedules. After a
// checkpoint, the next start need not do that again.
func (m *Machine) Scanned() bool { return m.scanned }
