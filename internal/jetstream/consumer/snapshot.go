package consumer

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// snapshotVersion is the first byte of a snapshot.
const snapshotVersion = 1

// Snapshot encodes the consumer's state for a checkpoint and clears Dirty. It omits the state that
// exists only while serving clients: pull requests, flow control windows and the pinned client.
func (m *Machine) Snapshot() []byte {
	cfg, err := json.Marshal(m.cfg)
	if err != nil {
		// The configuration was decoded from JSON, so only a programming error can make its
		// encoding fail.
		panic(fmt.Sprintf("consumer %q: encoding the configuration: %v", m.name, err))
	}
	b := make([]byte, 0, 128+len(cfg)+12*len(m.pend)+6*len(m.redeliv))
	u := func(v uint64) { b = binary.AppendUvarint(b, v) }
	i := func(v int64) { b = binary.AppendVarint(b, v) }
	bytes := func(v []byte) { u(uint64(len(v))); b = append(b, v...) }
	b = append(b, snapshotVersion)
	bytes([]byte(m.name))
	i(m.created.UnixNano())
	bytes(cfg)
	for _, v := range []uint64{m.rev, m.sseq, m.dseq, m.lastS, m.floorD, m.floorS, m.resume} {
		u(v)
	}
	i(m.lastDlv)
	i(m.lastAck)
	seqs := slices.Sorted(maps.Keys(m.pend))
	u(uint64(len(seqs)))
	prev, prevT := uint64(0), int64(0)
	for _, s := range seqs {
		p := m.pend[s]
		u(s - prev)
		u(p.dseq)
		i(p.ts - prevT)
		prev, prevT = s, p.ts
	}
	seqs = slices.Sorted(maps.Keys(m.redeliv))
	u(uint64(len(seqs)))
	prev = 0
	for _, s := range seqs {
		u(s - prev)
		u(m.redeliv[s])
		prev = s
	}
	q := m.rdq.all()
	u(uint64(len(q)))
	for _, s := range q {
		u(s)
	}
	u(uint64(m.skip.len()))
	prev = 0
	for s := range m.skip.all() {
		u(s - prev)
		prev = s
	}
	seqs = slices.Sorted(maps.Keys(m.unsettled))
	u(uint64(len(seqs)))
	prev = 0
	for _, s := range seqs {
		u(s - prev)
		prev = s
	}
	m.dirty = false
	return b
}

// Restore decodes the output of [Machine.Snapshot], which includes the consumer's name,
// configuration and creation time. Its errors wrap [storage.ErrCorrupt].
func Restore(snapshot []byte, env Env) (*Machine, error) {
	r := varint.NewReader(snapshot)
	if r.Byte() != snapshotVersion {
		return nil, fmt.Errorf("consumer snapshot: unknown version: %w", storage.ErrCorrupt)
	}
	name := r.Text()
	created := time.Unix(0, r.Int()).UTC()
	var cfg api.ConsumerConfig
	if err := json.Unmarshal(r.Bytes(), &cfg); err != nil {
		return nil, fmt.Errorf("configuration in snapshot of consumer %q: %v: %w", name, err, storage.ErrCorrupt)
	}
	m := newMachine(name, &cfg, created, env)
	m.durable = true
	for _, v := range []*uint64{&m.rev, &m.sseq, &m.dseq, &m.lastS, &m.floorD, &m.floorS, &m.resume} {
		*v = r.Uint()
	}
	m.lastDlv, m.lastAck = r.Int(), r.Int()
	prev, prevT := uint64(0), int64(0)
	for range r.Count(1) {
		prev += r.Uint()
		p := pending{dseq: r.Uint()}
		prevT += r.Int()
		p.ts = prevT
		m.pend[prev] = p
	}
	prev = 0
	for range r.Count(1) {
		prev += r.Uint()
		m.redeliv[prev] = r.Uint()
	}
	for range r.Count(1) {
		if s := r.Uint(); m.pend[s].dseq != 0 {
			m.rdq.push(s)
		}
	}
	prev = 0
	var skip []uint64
	for range r.Count(1) {
		prev += r.Uint()
		skip = append(skip, prev)
	}
	m.skip = newSeqList(skip)
	if r.Len() > 0 { // snapshots from older versions end before this list
		prev = 0
		for range r.Count(1) {
			prev += r.Uint()
			m.unsettled[prev] = struct{}{}
		}
	}
	if r.Failed() || r.Len() != 0 || m.dseq == 0 {
		return nil, fmt.Errorf("snapshot of consumer %q: %w", name, storage.ErrCorrupt)
	}
	m.schedule()
	return m, nil
}

// Clone returns a machine with the same saved state (see [Machine.Snapshot]). The clone does not
// serve clients until Start is called.
func (m *Machine) Clone() *Machine {
	c := newMachine(m.name, m.cfg, m.created, m.env)
	c.durable = m.durable
	c.rev, c.sseq, c.dseq, c.lastS, c.floorD, c.floorS, c.resume = m.rev, m.sseq, m.dseq, m.lastS, m.floorD, m.floorS, m.resume
	c.firstS, c.lastDlv, c.lastAck = m.firstS, m.lastDlv, m.lastAck
	maps.Copy(c.pend, m.pend)
	maps.Copy(c.redeliv, m.redeliv)
	maps.Copy(c.unsettled, m.unsettled)
	for _, seq := range m.rdq.all() {
		c.rdq.push(seq)
	}
	c.skip = m.skip.clone()
	c.dirty = true
	c.schedule()
	return c
}
