package service

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
)

// This file stores the messages whose publishers wait for a [broker.Confirmation] instead of a PubAck.

// Accept stores m with the given header, and settles part, which may be nil. A handler calls it
// after it has joined the confirmation. It sends no PubAck.
func (in *Intake) Accept(m *broker.Msg, part *broker.Part, header []byte) {
	if !mayHoldLocks(m) {
		in.awaitRepublished()
		in.Store(part, m.Subject, header, m.Data)
		return
	}
	subj, header, data := slices.Clone(m.Subject), slices.Clone(header), slices.Clone(m.Data)
	in.env.Async.Add(msgSize(m), func() {
		in.Store(part, subj, header, data)
		in.env.Order.Kick()
	})
}

// watchRefusal returns a part that counts the refusal of an MQTT message at QoS 1 or 2 which has no confirmation. The other
// end of a link has acknowledged it. It returns nil for other messages, and for those with orders for the stream.
func (in *Intake) watchRefusal(m *broker.Msg) *broker.Part {
	if len(m.Header) == 0 || len(m.Reply) > 0 || mqttsession.QoS(m.Header) == 0 || bytes.Contains(broker.WithoutRequester(m.Header), []byte("\nNats-")) {
		return nil
	}
	o := in.env.MQTT.Load()
	if o == nil || o.Discarded == nil {
		return nil
	}
	return broker.NewPart(broker.Producer{}, func(lacks []broker.Lack) {
		if len(lacks) > 0 {
			o.Discarded(in.acc.Name(), "the stream "+in.r.ID.Name+" has not stored it: "+lacks[0].Reason)
		}
	})
}

// Store proposes a message and settles part, which may be nil, when the message is durable or
// refused. It may wait for checkpoints, so the caller must hold no lock. The slices are not retained.
func (in *Intake) Store(part *broker.Part, subj, header, data []byte) {
	if !in.handover.possible.Load() {
		in.store(part, subj, header, data)
	} else if heir := in.unlessForwarded(subj, func() { in.store(part, subj, header, data) }); heir != nil {
		heir.Store(part, subj, header, data)
	}
}

// Kick commits what Store has proposed. A publisher's read loop does that by itself.
func (in *Intake) Kick() { in.order.Kick() }

func (in *Intake) store(part *broker.Part, subj, header, data []byte) {
	producer := ProducerOf(part)
	header, outdated := in.expectedHistory(header)
	if refused := cmp.Or(outdated, stream.CheckZone(in.r.Config(), header)); refused != nil && !in.hasProduced(&producer) { // an earlier leader may have known the zone
		proposal.Settle(part, refused)
		return
	}
	if part.IsRetry() && !stream.Fits(in.r.Config(), header, data) { // a held message comes each second, and would wear the disk
		proposal.Settle(part, api.ErrStreamMessageExceedsMaximum)
		return
	}
	refused := in.checkSpace(len(subj) + len(header) + len(data))
	if refused == nil {
		refused = in.admit()
	}
	if refused != nil {
		if in.hasProduced(&producer) { // a repeat needs no space
			part.Stored()
		} else {
			proposal.RetryLater(part, refused)
		}
		return
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	header = in.withClock(subj, header, data, now)
	rec := recordPool.Get().(*record)
	defer func() {
		rec[1], rec[2] = nil, nil
		recordPool.Put(rec)
	}()
	*rec = record{command.AppendProducedHead(rec[0][:0], &producer, now.UnixNano(), in.ages.steady(now), subj, len(header)), header, data}
	if !in.r.Memory {
		err := in.order.Propose(in.r.Group, part, rec[:]...)
		if err != nil && in.relieveLog(err, len(subj)+len(header)+len(data)) {
			err = in.order.Propose(in.r.Group, part, rec[:]...)
		}
		if err != nil {
			proposal.RetryLater(part, logRefusal(err))
		}
	} else if res, ok := in.storeInMemory(nil, rec[:]...); ok {
		proposal.Settle(part, res.Refused)
	} else {
		proposal.RetryLater(part, api.ErrStreamNotFound)
	}
}

func (in *Intake) hasProduced(p *command.Producer) bool {
	if p.Name == "" {
		return false
	}
	in.r.Lock()
	defer in.r.Unlock()
	return in.r.Machine.HasProduced(p)
}

// ProducerOf returns the producer of a message in the form that records have. The name becomes a
// hash, because it contains a client ID, which may be longer than a key of the store.
func ProducerOf(part *broker.Part) command.Producer {
	p := part.Producer()
	if p.Name == "" {
		return command.Producer{}
	}
	sum := sha256.Sum256([]byte(p.Name))
	return command.Producer{
		Name:  string(sum[:16]),
		Seq:   command.Sequence{Epoch: p.Epoch, Count: p.Seq},
		Floor: command.Sequence{Epoch: p.FloorEpoch, Count: p.FloorSeq},
	}
}
