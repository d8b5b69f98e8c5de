package stream

import (
	"cmp"
	"container/list"
	"encoding/binary"
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// PrefixProducer, followed by a producer's name, is the key of the sequences that the stream has
// stored for that producer.
const PrefixProducer = "producer:"

// These limits bound the memory for producers. The stream forgets what exceeds them, so a repeat may
// then be stored twice. It never loses a new message. They are part of the rules of replay.
const (
	maxProducers = 1 << 17
	maxRuns      = 1 << 15 // for each producer; 65,535 open sequences cannot form more
)

// producers remembers which messages of each producer the stream has stored.
type producers struct {
	byName map[string]*list.Element
	recent *list.List // of *producer, least recently used first
	uses   uint64     // counts the stored messages that had a producer
	dirty  map[string]struct{}
}

// producer holds the stored sequences from the floor up. The highest one would not suffice: the
// stream may refuse one message and store the next, and must then store the repeat of the first.
type producer struct {
	name  string
	used  uint64 // the value of producers.uses at its latest message
	floor command.Sequence
	runs  []run // ascending
}

// run is a range of consecutive sequences of one epoch.
type run struct{ epoch, first, last uint64 }

// produced stores a message together with its producer's sequence.
func (m *Machine) produced(c *command.Produced, r *Result) error {
	if m.HasProduced(&c.Producer) {
		r.Duplicate = true
		return nil
	}
	msg := storage.Message{Subject: c.Subject, Header: c.Header, Data: c.Data}
	if m.cfg.MaxBytes > 0 && msg.Size() > uint64(m.cfg.MaxBytes) { // waiting for room would never end
		r.Refused = api.ErrStreamMessageExceedsMaximum
		return nil
	}
	var err error
	if m.cfg.IsMQTTRetained() {
		err = m.retain(&c.Publish, r)
	} else {
		err = m.publish(&c.Publish, false, r)
	}
	if err != nil || r.Refused != nil {
		return err
	}
	m.AddProduced(&c.Producer)
	return nil
}

// Temporary reports whether the machine may accept a message later that it has refused for this
// reason.
func Temporary(refused *api.Error) bool {
	return refused.ErrCode == api.ErrStreamStoreFailed.ErrCode || refused.ErrCode == api.ErrStreamSealed.ErrCode
}

// HasProduced reports whether the message is a repeat of one that the stream has stored.
func (m *Machine) HasProduced(c *command.Producer) bool {
	e := m.producers.byName[c.Name]
	if e == nil {
		return false
	}
	p := e.Value.(*producer)
	_, found := p.find(c.Seq)
	return found || c.Seq.Compare(p.floor) < 0
}

// AddProduced notes that the stream has stored a message. Only the application of a record may call
// it, after [Machine.HasProduced] has reported false.
func (m *Machine) AddProduced(c *command.Producer) {
	if c.Name == "" {
		return
	}
	ps := &m.producers
	e := ps.byName[c.Name]
	if e == nil {
		e = ps.push(&producer{name: c.Name})
	}
	ps.recent.MoveToBack(e)
	ps.uses++
	p := e.Value.(*producer)
	p.used = ps.uses
	p.add(c.Seq)
	p.raiseFloor(c.Floor)
	ps.dirty[p.name] = struct{}{}
	if len(ps.byName) > maxProducers {
		oldest := ps.recent.Remove(ps.recent.Front()).(*producer)
		delete(ps.byName, oldest.name)
		ps.dirty[oldest.name] = struct{}{}
	}
}

// find returns the index of the first run that does not end before s, and whether it contains s.
func (p *producer) find(s command.Sequence) (int, bool) {
	return slices.BinarySearchFunc(p.runs, s, func(r run, s command.Sequence) int {
		return command.Sequence{Epoch: r.epoch, Count: min(max(s.Count, r.first), r.last)}.Compare(s)
	})
}

func (p *producer) add(s command.Sequence) {
	i, _ := p.find(s)
	follows := i > 0 && p.runs[i-1].epoch == s.Epoch && p.runs[i-1].last+1 == s.Count
	precedes := i < len(p.runs) && p.runs[i].epoch == s.Epoch && p.runs[i].first-1 == s.Count
	switch {
	case follows && precedes:
		p.runs[i-1].last = p.runs[i].last
		p.runs = slices.Delete(p.runs, i, i+1)
	case follows:
		p.runs[i-1].last++
	case precedes:
		p.runs[i].first--
	default:
		p.runs = slices.Insert(p.runs, i, run{s.Epoch, s.Count, s.Count})
	}
}

// raiseFloor raises the floor, and forgets the runs below it.
func (p *producer) raiseFloor(to command.Sequence) {
	if to.Compare(p.floor) > 0 {
		p.floor = to
	}
	below, _ := p.find(p.floor)
	p.runs = p.runs[max(below, len(p.runs)-maxRuns):]
}

func (ps *producers) push(p *producer) *list.Element {
	if ps.byName == nil {
		ps.byName, ps.recent, ps.dirty = map[string]*list.Element{}, list.New(), map[string]struct{}{}
	}
	e := ps.recent.PushBack(p)
	ps.byName[p.name] = e
	return e
}

func (p *producer) encode() (b []byte) {
	put := func(x, y, z uint64) { b = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, x), y), z) }
	put(p.used, p.floor.Epoch, p.floor.Count)
	for _, r := range p.runs {
		put(r.epoch, r.first, r.last-r.first)
	}
	return b
}

// decodeProducer reads an entry of the keyed state. It returns nil if the entry is malformed.
func decodeProducer(key string, value []byte) *producer {
	r := varint.NewReader(value)
	p := &producer{name: strings.Clone(key[len(PrefixProducer):]), used: r.Uint(), floor: command.Sequence{Epoch: r.Uint(), Count: r.Uint()}}
	for r.Len() > 0 && !r.Failed() {
		epoch, first := r.Uint(), r.Uint()
		p.runs = append(p.runs, run{epoch, first, first + r.Uint()})
	}
	if r.Failed() {
		return nil
	}
	return p
}

// load restores the saved producers.
func (ps *producers) load(saved []*producer) {
	slices.SortFunc(saved, func(a, b *producer) int { return cmp.Compare(a.used, b.used) })
	for _, p := range saved {
		ps.push(p)
		ps.uses = p.used
	}
}

func (ps *producers) changes(kvs []storage.KV) []storage.KV {
	for name := range ps.dirty {
		kv := storage.KV{Key: PrefixProducer + name}
		if e := ps.byName[name]; e != nil {
			kv.Value = e.Value.(*producer).encode()
		}
		kvs = append(kvs, kv)
	}
	return kvs
}

func (ps *producers) touch() {
	for name := range ps.byName {
		ps.dirty[name] = struct{}{}
	}
}
