package jetstream

import (
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// dropBatch is the number of damaged messages that one commit removes.
const dropBatch = 64

// giveUpLost proposes the removal of damaged messages, so that a stream's message count includes
// only readable messages. If the log has no space, the next call retries.
func (rp *repairer) giveUpLost() {
	if rp.o.replica {
		return // in an engine opened as a Replica, damage stops the stream instead; see replica.Env.Strict
	}
	list := rp.repairs.Found.Messages()
	if len(list) == 0 {
		return
	}
	streams := map[*filestore.Store]*Stream{}
	for _, s := range rp.streams.all() {
		if f, ok := s.replica.Store.(*filestore.Store); ok {
			streams[f] = s
		}
	}
	for part := range slices.Chunk(list, dropBatch) {
		if !rp.giveUp(part, streams) {
			return
		}
	}
}

// giveUp removes damaged messages in one commit. It reports whether the caller should continue.
func (rp *repairer) giveUp(list []repair.Message, streams map[*filestore.Store]*Stream) bool {
	type outcome struct {
		s      *Stream
		msg    repair.Message
		damage error
		res    chan proposal.Result
	}
	now, goOn := time.Now(), true
	var pending []outcome
	for _, x := range list {
		s := streams[x.Store]
		if s == nil || s.replica.Repair.Running() { // forget the report; if a running repair does not fix the message, the next read reports it again
			rp.repairs.Found.Forget(x)
			continue
		}
		_, err := x.Store.Load(x.Seq) // read the message again, because the first error may have been transient
		if seq, ok := storage.Damaged(err); !ok || seq != x.Seq {
			rp.repairs.Found.Forget(x)
			continue
		}
		o := outcome{s, x, err, make(chan proposal.Result, 1)}
		rec := (&command.Lost{Seq: x.Seq, Time: now.UnixNano()}).AppendTo(nil)
		if err := rp.order.ProposeUrgent(s.replica.Group, &proposal.Call{Done: func(r proposal.Result) { o.res <- r }}, rec); err != nil {
			if space.IsFull(err) {
				rp.space.Try()
			}
			goOn = false
			break
		}
		pending = append(pending, o)
	}
	rp.order.Kick()
	for _, o := range pending {
		select {
		case r := <-o.res:
			rp.repairs.Found.Forget(o.msg)
			if r.Rejected == nil && r.Removed > 0 {
				rp.gaveUp(o.s, o.msg.Seq, now, o.damage)
			}
		case <-rp.life.Broken():
			return false
		case <-rp.life.Done():
			return false
		}
	}
	return goOn
}

// gaveUp reports a message that was lost to damage: in the counters, in the server's log output and
// in an advisory.
func (rp *repairer) gaveUp(s *Stream, seq uint64, now time.Time, damage error) {
	rp.repairs.LostMsgs.Add(1)
	rp.log.Error("a message is damaged on disk and has been dropped: its sequence is a gap. Check the disk", "stream", s.replica.ID.String(), "seq", seq, "err", damage)
	s.acc.Announce(api.AdvisoryStreamDamaged, api.AdvisoryStreamDamagedSubject+"."+s.Name(), &api.StreamDamagedAdvisory{
		Event: api.Event{Time: now.UTC()}, Stream: s.Name(), Reason: damage.Error(), LostMsgs: 1, Lost: []api.SeqSpan{{First: seq, Last: seq}},
	})
}
