package service

import (
	"bytes"
	"cmp"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

var batchPrefix = []byte(stream.HeaderBatchID)

// batchID returns the ID of a message's atomic batch, or nil.
func batchID(header []byte) []byte {
	if !bytes.Contains(header, batchPrefix) {
		return nil
	}
	id, _ := wire.HeaderValue(header, stream.HeaderBatchID)
	return id
}

// publishBatched handles a message of an atomic batch. It returns false for any other message.
func (in *Intake) publishBatched(subj, reply, header, data []byte) bool {
	id := batchID(header)
	if len(id) == 0 {
		return false
	}
	if most := in.r.Config().MaxMsgSize; most >= 0 && len(header)+len(data) > int(most) {
		in.r.Refused(string(subj), api.ErrStreamMessageExceedsMaximum)
		in.refuse(reply, api.ErrStreamMessageExceedsMaximum)
		return true
	}
	now := in.env.Clock.Now()
	msgs, no := in.atomic.Take(string(id), &command.Publish{
		Time: now.UnixNano(), Steady: in.ages.steady(now), Subject: string(subj), Header: in.withClock(subj, header, data, now), Data: data,
	})
	switch {
	case no != nil:
		in.refuse(reply, no)
	case msgs == nil: // the message was added to its batch, which is not committed yet
		if len(reply) > 0 {
			in.acc.PublishBytes(reply, nil, nil, nil)
		}
	default:
		in.commitBatch(&proposal.Batch{Account: in.acc, Reply: slices.Clone(reply), ID: string(id), Msgs: len(msgs)}, msgs)
	}
	return true
}

// commitBatch proposes the encoded messages of a complete batch as one record.
func (in *Intake) commitBatch(req *proposal.Batch, msgs [][]byte) {
	if no := cmp.Or(in.checkZones(msgs), in.admit()); no != nil {
		in.refuse(req.Reply, no)
		return
	}
	in.ages.logClocks(in.env.Clock.Now(), false)
	parts := slices.Insert(msgs, 0, command.AppendBatchHead(nil, len(msgs)))
	if in.r.Memory {
		if r, ok := in.storeInMemory(nil, parts...); ok && len(req.Reply) > 0 {
			in.acc.PublishBytes(req.Reply, nil, nil, in.acc.WithDomain(req.AppendAck(nil, in.r.ID.Name, &r)))
		}
		return
	}
	if err := in.order.Propose(in.r.Group, req, parts...); err != nil {
		for range req.Msgs {
			in.r.Refused("", logRefusal(err))
		}
		in.refuse(req.Reply, logRefusal(err))
	}
}

// checkZones returns an error if a schedule among a batch's encoded messages names an unknown time zone.
func (in *Intake) checkZones(msgs [][]byte) (no *api.Error) {
	cfg := in.r.Config()
	for i := 0; cfg.AllowMsgSchedules && no == nil && i < len(msgs); i++ {
		no = stream.CheckZone(cfg, command.Unbatched(msgs[i]).Header)
	}
	return no
}

// batchAbandoned publishes the advisory for an abandoned atomic batch.
func (in *Intake) batchAbandoned(id, reason string) {
	in.acc.Announce(api.BatchAbandonedType, api.BatchAbandonedSubject+"."+in.r.ID.Name, &api.BatchEvent{Stream: in.r.ID.Name, Batch: id, Reason: reason})
}

// publishFast handles a message of a fast batch. It does not retain the slices.
func (in *Intake) publishFast(cfg *api.StreamConfig, subj, reply, header, data []byte) {
	m := batch.NewMessage(reply)
	m.NoAck = cfg.NoAck
	if no := in.checkFast(cfg, m, subj, header, data); no != nil {
		in.r.Refused(string(subj), no)
		in.refuseFast(m, no)
		return
	}
	if level, ok := wire.HeaderValue(header, api.HeaderRequiredLevel); ok {
		m.Unsupported = !api.SupportsLevel(level)
		header = wire.WithoutHeader(nil, header, api.HeaderRequiredLevel)
	}
	if no := in.admit(); no != nil {
		in.r.Refused(string(subj), no)
		in.refuseFast(m, no)
		return
	}
	fast := in.fast
	if idle := fast.Undecided(m); idle != nil {
		in.env.Order.Kick()
		select {
		case <-idle:
		case <-in.env.Order.Abandoned():
		case <-in.env.Life.Broken():
		case <-in.env.Life.Done():
		}
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	number, store, no := fast.Take(m, now)
	if no != nil {
		in.refuseFast(m, no)
		return
	}
	if !store { // do not use m any more: Take may have returned it to its pool
		return
	}
	header = in.withClock(subj, header, data, now)
	m.Head = command.AppendFastHead(m.Head[:0], number, now.UnixNano(), in.ages.steady(now), subj, len(header))
	if in.r.Memory {
		r, ok := in.storeInMemory(nil, m.Head, header, data)
		if !ok {
			fast.Fail(m, api.ErrStreamNotFound)
			return
		}
		m.Result(&r)
		fast.Settle(m)
		return
	}
	m.Parts = [3][]byte{m.Head, header, data}
	if err := in.order.Propose(in.r.Group, m, m.Parts[:]...); err != nil {
		in.r.Refused(string(subj), logRefusal(err))
		fast.Fail(m, logRefusal(err))
	}
}

// checkFast runs the checks that do not depend on the batch's state.
func (in *Intake) checkFast(cfg *api.StreamConfig, m *batch.Message, subj, header, data []byte) *api.Error {
	if cfg.Sealed {
		return api.ErrStreamSealed
	}
	size := len(header) + len(data)
	if no := in.checkSpace(len(subj) + size); no != nil {
		return no
	}
	switch {
	case cfg.MaxMsgSize >= 0 && size > int(cfg.MaxMsgSize):
		return api.ErrStreamMessageExceedsMaximum
	case !cfg.AllowBatchPublish:
		return api.ErrBatchPublishDisabled
	case !m.Parse():
		return api.ErrBatchPublishInvalidPattern
	case len(m.ID) > batch.MaxID:
		return api.ErrBatchPublishInvalidBatchID
	}
	return stream.CheckZone(cfg, header)
}

func (in *Intake) refuseFast(m *batch.Message, no *api.Error) {
	if !m.NoAck {
		in.refuse(m.Reply, no)
	}
	m.Release()
}
