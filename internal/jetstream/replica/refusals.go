package replica

import (
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
)

// Refusal identifies the stream and subject of refused publishes.
type Refusal struct {
	Stream  accounts.StreamID
	Subject string // empty if unknown
	// Repeat says that the stream knew their IDs, and acknowledged them. Reused says that their payloads differed.
	// With Reused alone, the stream has stored them under the IDs of old messages.
	Repeat, Reused bool
}

// maxRefusals limits the number of distinct subjects that Refusals counts.
const maxRefusals = 1024

// Refusals counts refused publishes by stream and subject. The exports collect these counts to
// report the messages as lost. The zero value is ready for use.
type Refusals struct {
	mu     sync.Mutex
	counts map[Refusal]uint64
}

// Add counts n refused publishes to a subject of the stream id.
func (rs *Refusals) Add(id accounts.StreamID, subject string, n uint64) {
	rs.add(Refusal{Stream: id, Subject: subject}, n)
}

func (rs *Refusals) add(key Refusal, n uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.counts == nil {
		rs.counts = map[Refusal]uint64{}
	}
	if len(rs.counts) >= maxRefusals && rs.counts[key] == 0 {
		key.Subject = ""
	}
	rs.counts[key] += n
}

// Take returns the numbers of publishes that were refused since the last call.
func (rs *Refusals) Take() map[Refusal]uint64 {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	counts := rs.counts
	rs.counts = nil
	return counts
}

// Refused counts a refused publish, if exports report a refusal for that reason as a lost message.
func (r *Replica) Refused(subject string, reason *api.Error) {
	if r.counts(reason) {
		r.env.Refusals.Add(r.ID, subject, 1)
	}
}

// counts reports whether exports report a publish that was refused for this reason as a lost
// message. They do not if a publish condition failed, such as an expected sequence.
func (r *Replica) counts(reason *api.Error) bool {
	if r.env.Refusals == nil {
		return false
	}
	switch reason.ErrCode {
	case api.ErrInsufficientResources.ErrCode, api.ErrAccountResourcesExceeded.ErrCode,
		api.ErrStreamMessageExceedsMaximum.ErrCode, api.ErrStreamSealed.ErrCode:
		return true
	case api.ErrStreamStoreFailed.ErrCode:
		return !stream.SubjectFull(reason)
	}
	return reason == stream.ErrReusedID
}

// countTurnedAway counts the messages of an applied record that were refused or had known IDs. Of a stream's replicas,
// only the leader does.
func (r *Replica) countTurnedAway(cmd []byte, res *stream.Result) {
	switch {
	case r.Replicated && r.Consumers.observer == nil:
	case res.Refused != nil:
		r.refusedRecord(cmd, res)
	case res.Duplicate && res.Seq != 0: // a producer's repeat has no sequence, and no ID
		for _, m := range published(cmd) {
			r.RepeatedLocked(m.Subject, m.Header, m.Data)
		}
	case res.ReusedID && r.env.Refusals != nil:
		for _, m := range published(cmd) {
			r.env.Refusals.add(Refusal{Stream: r.ID, Subject: m.Subject, Reused: true}, 1)
		}
	}
}

// refusedRecord counts the messages of a record that the machine has refused.
func (r *Replica) refusedRecord(cmd []byte, res *stream.Result) {
	if !r.counts(res.Refused) {
		return
	}
	if res.Kind == command.KindProduced && stream.Temporary(res.Refused) { // the publisher keeps a message that may fit later
		return
	}
	for _, m := range published(cmd) {
		r.env.Refusals.Add(r.ID, m.Subject, 1)
	}
}

// RefusesID reports whether a strict publish would be dropped because its ID belongs to another payload. It then counts
// that as a refusal. The log would count it as acknowledged and lost, because a record does not say who is strict.
func (r *Replica) RefusesID(subject string, header, data []byte, steady int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, known := r.Machine.Known(subject, header, data, steady)
	refuses := known && r.Machine.Reuses(subject, header, data)
	if refuses && r.env.Refusals != nil {
		r.env.Refusals.Add(r.ID, subject, 1)
	}
	return refuses
}

// RepeatedLocked counts a publish that is not stored because the stream knows its ID.
func (r *Replica) RepeatedLocked(subject string, header, data []byte) {
	if r.env.Refusals != nil {
		r.env.Refusals.add(Refusal{Stream: r.ID, Subject: subject, Repeat: true, Reused: r.Machine.Reuses(subject, header, data)}, 1)
	}
}

// published returns the clients' messages in a record.
func published(cmd []byte) (msgs []command.Publish) {
	switch command.KindOf(cmd) {
	case command.KindPublish:
		var c command.Publish
		if c.Decode(cmd) == nil {
			msgs = append(msgs, c)
		}
	case command.KindProduced:
		var c command.Produced
		if c.Decode(cmd) == nil {
			msgs = append(msgs, c.Publish)
		}
	case command.KindFast:
		var c command.Fast
		if c.Decode(cmd) == nil {
			msgs = append(msgs, c.Publish)
		}
	case command.KindBatch:
		var c command.Batch
		if c.Decode(cmd) == nil {
			msgs = c.Msgs
		}
	}
	return msgs
}
