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

// maxChunkGap is the largest distance between the sequences of one chunk.
const maxChunkGap = 1 << 16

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
	findNeighbours(list)
	lost := losses{}
	for part := range slices.Chunk(rp.repairs.Found.Messages(), dropBatch) {
		if !rp.giveUp(part, streams, lost) {
			break
		}
	}
	for s, report := range lost {
		rp.gaveUp(s, report)
	}
}

// findNeighbours reads on from each damaged message in both directions, up to an intact one. Damage
// may take a whole chunk or page, and many readers stop at its first message. The store queues what
// these reads find.
func findNeighbours(list []repair.Message) {
	known := map[repair.Message]bool{}
	for _, x := range list {
		known[x] = true
	}
	for _, from := range list {
		for _, step := range []int64{-1, 1} {
			for x, ok := neighbour(from, step); ok && !known[x] && len(known) <= repair.MaxMessages; x, ok = neighbour(x, step) {
				if damageOf(x) == nil {
					break
				}
				known[x] = true
			}
		}
	}
}

// neighbour returns the message before x if step is -1, and the one after x if it is 1.
func neighbour(x repair.Message, step int64) (repair.Message, bool) {
	st := x.Store.State()
	for range maxChunkGap {
		x.Seq += uint64(step)
		if x.Seq < st.First || x.Seq > st.Last {
			break
		}
		if x.Store.Has(x.Seq) {
			return x, true
		}
	}
	return x, false
}

// damageOf reads a message, and returns an error only if that very message is damaged.
func damageOf(x repair.Message) error {
	_, err := x.Store.Load(x.Seq)
	if seq, ok := storage.Damaged(err); !ok || seq != x.Seq {
		return nil
	}
	return err
}

// losses collects the dropped messages, so that each stream gets one report.
type losses map[*Stream]*api.StreamDamagedAdvisory

// add notes a message. A stream's sequences must ascend.
func (l losses) add(s *Stream, seq uint64, now time.Time, damage error) {
	if l[s] == nil {
		l[s] = &api.StreamDamagedAdvisory{Time: now.UTC(), Stream: s.Name(), Reason: damage.Error()}
	}
	report := l[s]
	report.LostMsgs++
	if n := len(report.Lost); n > 0 && report.Lost[n-1].Last+1 == seq {
		report.Lost[n-1].Last = seq
	} else {
		report.Lost = append(report.Lost, api.SeqSpan{First: seq, Last: seq})
	}
}

// giveUp removes damaged messages in one commit. It reports whether the caller should continue.
func (rp *repairer) giveUp(list []repair.Message, streams map[*filestore.Store]*Stream, lost losses) bool {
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
		err := damageOf(x) // read the message again, because the first error may have been transient
		if err == nil {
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
				rp.repairs.LostMsgs.Add(1)
				lost.add(o.s, o.msg.Seq, now, o.damage)
			}
		case <-rp.life.Broken():
			return false
		case <-rp.life.Done():
			return false
		}
	}
	return goOn
}

// gaveUp reports messages that were lost to damage, in the server's log output and in an advisory.
func (rp *repairer) gaveUp(s *Stream, report *api.StreamDamagedAdvisory) {
	rp.log.Error("messages are damaged on disk and have been dropped: their sequences are gaps. Check the disk",
		"stream", s.replica.ID.String(), "lost_messages", report.LostMsgs, "lost", report.Lost, "err", report.Reason)
	s.acc.Announce(api.AdvisoryStreamDamaged, api.AdvisoryStreamDamagedSubject+"."+s.Name(), report)
	s.env.watchers.changed() // an import is rebuilt now
}
