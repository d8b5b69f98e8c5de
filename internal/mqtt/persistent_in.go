package mqtt

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"sync"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
)

// This file publishes the QoS 2 messages of a persistent session exactly once. Each gets a sequence,
// which is durable before any stream sees the message. A repeat keeps its sequence, so a stream that
// has the message already does not store it again.

// maxOpenFor is the number of later messages for which an identifier stays open without PUBREL. Streams
// must remember each sequence from the oldest open one on.
const maxOpenFor = 1<<16 - 1

// inbound holds the client's QoS 2 messages between PUBLISH and PUBCOMP.
type inbound struct {
	producer     string
	epoch, count uint64
	expiry       *time.Timer // guarded by inbounds.mu

	// These fields belong to the read loop.
	waiting   []waitingPublish // the messages of the current read, in order
	releasing []*openEntry     // the entries that stored.batch releases

	mu    sync.Mutex
	byID  map[uint16]*openEntry
	order []*openEntry // by sequence; the first one is never gone
}

// openEntry is an identifier that the client has used.
type openEntry struct {
	mqttsession.Inbound
	progress *progress
	waiting  bool // it is in inbound.waiting; belongs to the read loop
	released bool // its release is proposed, or about to be; belongs to the read loop
	gone     bool // guarded by inbound.mu
}

// waitingPublish is a message that is published when the batch is durable. It refers to the read buffer.
type waitingPublish struct {
	packet packet.Packet
	entry  *openEntry
}

func newInbound(clientID string, state *mqttsession.State) *inbound {
	in := &inbound{producer: string(state.Queue[:]) + clientID, epoch: state.Epoch}
	for _, open := range state.Open {
		in.add(&openEntry{Inbound: open})
	}
	return in
}

func (in *inbound) get(id uint16) *openEntry {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.byID[id]
}

func (in *inbound) isWaiting(id uint16) bool {
	e := in.get(id)
	return e != nil && e.waiting
}

// add returns the oldest entry if that has been open for too long.
func (in *inbound) add(e *openEntry) (overdue *openEntry) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.byID == nil {
		in.byID = make(map[uint16]*openEntry)
	}
	in.byID[e.Packet] = e
	in.order = append(in.order, e)
	if len(in.order) > maxOpenFor {
		return in.order[0]
	}
	return nil
}

// remove forgets an entry. The record that releases or replaces it must be durable before the next
// message is published.
func (in *inbound) remove(e *openEntry) {
	in.mu.Lock()
	defer in.mu.Unlock()
	e.gone = true
	if in.byID[e.Packet] == e {
		delete(in.byID, e.Packet)
	}
	for len(in.order) > 0 && in.order[0].gone {
		in.order[0], in.order = nil, in.order[1:]
	}
}

// producerOf identifies the message of e to streams.
func (in *inbound) producerOf(e *openEntry) broker.Producer {
	in.mu.Lock()
	defer in.mu.Unlock()
	floor := e
	if !e.gone {
		floor = in.order[0]
	}
	return broker.Producer{Name: in.producer, Epoch: e.Epoch, Seq: e.Count, FloorEpoch: floor.Epoch, FloorSeq: floor.Count}
}

// HashPublish returns the hash by which a session knows a message. id is nil, except in the sessions of the server's own bridges.
func HashPublish(name, payload, id []byte) uint64 {
	h := fnv.New64a()
	for _, part := range [][]byte{name, {0}, payload} {
		_, _ = h.Write(part) // never fails
	}
	if id != nil {
		_, _ = fmt.Fprint(h, id)
	}
	return h.Sum64()
}

func (c *conn) hashPublish(p *packet.Packet) uint64 {
	if c.client.Attached() {
		return HashPublish(p.Topic, p.Payload, MessageID(p.Properties))
	}
	return HashPublish(p.Topic, p.Payload, nil)
}

// publishQoS2 takes a message, which flush publishes.
func (s *stored) publishQoS2(p *packet.Packet) error {
	c := s.c
	in := s.in
	hash := c.hashPublish(p)
	_, err := c.compose(p) // a message beyond a limit must open no identifier
	c.draft.Header, c.draft.Data = nil, nil
	if err != nil {
		return err
	}
	old := in.get(p.ID)
	w := waitingPublish{packet: *p, entry: old}
	if _, unanswered := c.acks.waiting(p.ID); unanswered {
		if old != nil && old.Hash != hash {
			return breach(packet.ProtocolError, "the client reuses packet identifier %d before it has PUBREC", p.ID)
		}
		return nil
	}
	c.acks.release(p.ID)
	if old == nil || old.released || old.Hash != hash { // with another hash, the client has lost its state
		if old != nil && !old.released {
			in.remove(old)
		}
		in.count++
		w.entry = &openEntry{
			Packet: p.ID, Epoch: in.epoch, Count: in.count, Hash: hash,
			progress: new(progress),
		}
		s.batch.Opened = append(s.batch.Opened, w.entry.Inbound)
		if overdue := in.add(w.entry); overdue != nil && !overdue.released {
			s.batch.Released = append(s.batch.Released, overdue.Packet)
			in.remove(overdue)
		}
	}
	if len(p.Properties) > 0 { // a later packet may change the topic of an alias
		w.packet.Topic = bytes.Clone(p.Topic)
	}
	w.entry.waiting = true
	in.waiting = append(in.waiting, w)
	return nil
}

// publishWaiting routes the messages of the current read, whose sequences are durable.
func (s *stored) publishWaiting() error {
	c, list := s.c, s.in.waiting
	s.in.waiting = nil
	defer func() { c.draft.Header, c.draft.Data = nil, nil }()
	for i := range list {
		w := &list[i]
		w.entry.waiting = false
		m, err := c.compose(&w.packet)
		if err != nil {
			return err
		}
		p := &publication{
			ack:      packet.Pubrec,
			id:       w.packet.ID,
			producer: s.in.producerOf(w.entry),
			progress: w.entry.progress,
		}
		if p.progress.isStored() { // another attempt might choose another member of a group, or another mapping
			c.acks.acknowledge(p)
		} else {
			c.acks.publish(p, m)
		}
	}
	return nil
}

// onPubrel releases an identifier. PUBCOMP waits for the record. Otherwise the client could reuse the
// identifier, and after a crash its new message would pass for a repeat.
func (s *stored) onPubrel(id uint16) {
	switch e := s.in.get(id); {
	case e == nil:
		s.c.sendAck(packet.Pubcomp, id, packet.PacketIDNotFound)
	case !e.released:
		e.released = true
		s.batch.Released = append(s.batch.Released, id)
		s.in.releasing = append(s.in.releasing, e)
	}
}

// awaitsRecord reports whether the acknowledgement of p has to wait for a release record, and proposes
// that. The client reuses the identifier after a negative PUBREC, without PUBREL. The caller holds q.mu.
func (q *ackQueue) awaitsRecord(p *publication) bool {
	c := q.c
	if p.producer.Name == "" || !p.reason.Failed() || c.version != packet.V5 {
		return false
	}
	if !p.releasing {
		p.releasing = true
		go c.propose(&mqttsession.Update{Released: []uint16{p.id}}, func() { q.released(p) })
	}
	return true
}

func (q *ackQueue) released(p *publication) {
	if e := q.c.stored.in.get(p.id); e != nil {
		q.c.stored.in.remove(e)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	p.producer = broker.Producer{}
	q.sendDue()
}
