package writes

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
)

// MissingRight returns the reason to refuse a write to subj, or "" if the rights permit it.
func MissingRight(r *plan.Rights, subj []byte) string {
	if r.MayPublish(string(subj)) {
		return ""
	}
	return noRightTo(subj)
}

func noRightTo(subj []byte) string {
	return fmt.Sprintf("the hub does not permit this edge to publish to %.256q: add that to the right `publish` of its group in the fleet file, its invitation, its login or its JWT", subj)
}

// Decode fills m from an edge's write to an import. It returns the reason to refuse the write,
// or "".
func Decode(r *plan.Rights, f *frame.Message, m *broker.LeafMsg) (refused string) {
	m.Subject, m.AllGroups, m.Groups, m.Served = f.Subject, true, nil, f.Groups
	if !subject.ValidPublished(f.Subject) || !plan.Writable(f.Subject) || !f.Request || len(f.Shown) > 0 {
		return "the subject is reserved, so it takes no writes through an import"
	}
	return MissingRight(r, f.Subject)
}

// Receiver takes the confirmed writes of one edge at a hub.
type Receiver struct {
	Session *session.Session
	EdgeID  string
	Tally   *traffic.CounterTree
}

// Store publishes an edge's write at the hub unless it is refused, and answers when the outcome is known.
func (r Receiver) Store(b *broker.LeafBatch, f *frame.Message, m *broker.LeafMsg, refused string) {
	var number uint64
	var w broker.Write
	var name []byte
	p := &w.Producer
	if _, err := fmt.Sscanf(strings.Join(f.Groups, ""), writeFormat, &number, &w.Again, &name, &p.Epoch, &p.Seq, &p.FloorEpoch, &p.FloorSeq); err != nil {
		r.Tally.Drop("a write has no number", time.Now())
		return
	}
	r.Tally.Receive(1, 0) // the publisher gets the outcome
	if len(name) > 1 {    // with the edge's ID, no edge can pass for another's producer
		p.Name = "edge " + r.EdgeID + " " + string(name)
	}
	answer := func(cause broker.Cause, reason string) {
		data, _ := json.Marshal(written{number, cause, reason}) // cannot fail: only strings and numbers
		r.Session.Notify(Topic, data)
	}
	switch {
	case refused == noRightTo(f.Subject):
		answer(broker.Forbidden, refused)
		return
	case refused != "":
		answer(broker.Rejected, refused)
		return
	}
	m.Served = f.Groups[1:]
	switch v := b.Write(m, w, func(lack *broker.Lack) {
		if lack == nil {
			answer(0, "")
		} else {
			answer(lack.Cause, lack.Reason)
		}
	}); v {
	case broker.Delivered:
	case broker.DroppedByMapping:
		answer(0, "")
	case broker.DeniedSubject, broker.DeniedReply:
		answer(broker.Forbidden, v.String())
	default:
		answer(broker.Rejected, v.String())
	}
}
