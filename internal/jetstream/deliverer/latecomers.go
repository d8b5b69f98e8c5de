package deliverer

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/storage"
)

// This file reports the commands that a new computer has delivered before their device subscribed there. At the
// former computer, they would have waited in its session. A batch cannot show that loss if a screen takes the command,
// or if other edges import it too. The subscription shows it when it comes.

const (
	// devicesMoveWithin is how long after a swap a new subscription counts as that of a device which has moved.
	devicesMoveWithin = 7 * 24 * time.Hour
	// maxPresent ends the watch if clients keep making sessions under new IDs.
	maxPresent = 100_000
)

// presence has the subscriptions that a deliverer has seen. It is nil before the first look.
type presence map[mqttsession.InterestID]struct{}

// countLatecomers reports the commands through the sequence passed that new subscriptions have missed.
func (d *deliverer) countLatecomers(spec *Spec, passed uint64) {
	t, s := &d.term, d.set.starts.get(d.id)
	if s.Succeeded == 0 || time.Since(time.Unix(0, s.Succeeded)) > devicesMoveWithin || len(t.present) > maxPresent {
		return
	}
	all, err := d.set.o.Engine.SessionInterests(d.id.Account)
	if err != nil {
		return // the queue is starting, or another node leads it
	}
	late := slices.DeleteFunc(all, func(in mqttsession.Interest) bool { _, seen := t.present[in.ID]; return seen })
	after := max(s.After, t.tally.Unreceived)
	if t.present == nil { // an earlier term has judged these
		t.present = presence{}
	} else if len(late) > 0 && after < passed {
		missed, subscriber, err := d.missedBy(spec, late, after, passed, s.Succeeded)
		if err != nil {
			return // the next step tries again, and the stream reports its own damage
		}
		if len(missed.seqs) > 0 {
			d.reportMisses(missed, fmt.Sprintf(" for the MQTT subscriber %.200q", subscriber))
		}
	}
	for _, in := range late {
		t.present[in.ID] = struct{}{}
	}
}

// missedBy returns the unexpired commands that one of late covers, and the subscriber of the last. It searches the
// sequences from after+1 to through, and leaves out what the hub has stored before the time since.
func (d *deliverer) missedBy(spec *Spec, late []mqttsession.Interest, after, through uint64, since int64) (missed misses, subscriber string, _ error) {
	now := d.set.o.Now()
	visit := func(m storage.Message) bool {
		local, _, selected := spec.selects(&m, false)
		if m.Seq > through || m.Time < since || !selected || !isCommand(m.Header) || mqttsession.Expired(m.Header, now.Sub(firstStored(&m))) {
			return m.Seq < through
		}
		subj := d.acc.Mapped(local)
		if i := slices.IndexFunc(late, func(in mqttsession.Interest) bool { return in.Covers(subj) }); i >= 0 {
			missed.add(m.Seq, strings.Clone(m.Subject))
			subscriber = late[i].ID.Subscriber
		}
		return m.Seq < through
	}
	err := d.stream.View(func(store storage.Store, _ sync.Locker) error { return store.Scan(after+1, visit) })
	return missed, subscriber, err
}
