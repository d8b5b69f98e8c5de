package deliver

import (
	"fmt"
	"hash/crc32"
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
	// maxPresent ends the watch before a [presence] outgrows a consumer's metadata.
	maxPresent = 10_000
)

// presence has the subscriptions that a deliverer has seen since a swap. It is saved, so that a restart hides no new one.
type presence struct {
	Swap   int64  `json:"swap"`             // as [imports.DeliveryGrant.Succeeded]
	Hashes string `json:"hashes,omitempty"` // separated by spaces
}

// with adds subscriptions, and returns those that are new. ok is false if that makes too many.
func (p presence) with(all []mqttsession.Interest) (_ presence, added []mqttsession.Interest, ok bool) {
	hashes, seen := strings.Fields(p.Hashes), map[string]bool{}
	for _, hash := range hashes {
		seen[hash] = true
	}
	for _, in := range all {
		hash := fmt.Sprintf("%x", crc32.ChecksumIEEE([]byte(in.ID.Subscriber+"\x00"+in.ID.Filter)))
		if !seen[hash] {
			seen[hash] = true
			hashes = append(hashes, hash)
			added = append(added, in)
		}
	}
	return presence{p.Swap, strings.Join(hashes, " ")}, added, len(hashes) <= maxPresent
}

// countLatecomers reports the commands through the sequence passed that new subscriptions have missed.
func (d *deliverer) countLatecomers(spec *Spec, passed uint64) {
	if !spec.isImport() {
		return
	}
	t := &d.term.tally
	s := d.set.starts.get(d.id)
	known := t.Present
	t.Present = presence{} // a batch that passes without a look may reach subscriptions that then seem new
	if s.Succeeded == 0 || time.Since(time.Unix(0, s.Succeeded)) > devicesMoveWithin {
		return
	}
	all, err := d.set.o.Engine.SessionInterests(d.id.Account)
	if err != nil {
		return // another node leads the queue
	}
	isFirstLook := known.Swap != s.Succeeded
	if isFirstLook {
		known = presence{Swap: s.Succeeded}
	}
	present, late, ok := known.with(all)
	if !ok {
		return
	}
	after := max(s.After, t.Unreceived)
	hasLatecomers := !isFirstLook && len(late) > 0
	if hasLatecomers && after < passed {
		missed, subscriber, err := d.missedBy(spec, late, after, passed, s.Succeeded)
		if err != nil {
			present = known // the next step tries again, and the stream reports its own damage
		} else if len(missed.seqs) > 0 {
			d.reportMisses(missed, fmt.Sprintf(" for the MQTT subscriber %.200q", subscriber))
		}
	}
	t.Present = present
}

// missedBy returns the unexpired commands that one of late covers, and the subscriber of the last. It searches the
// sequences from after+1 to through, and leaves out what the hub has stored before the time since.
func (d *deliverer) missedBy(spec *Spec, late []mqttsession.Interest, after, through uint64, since int64) (missed misses, subscriber string, _ error) {
	now := d.set.o.Now()
	visit := func(m storage.Message) bool {
		local, _, selected := spec.selects(&m, false)
		hasPassed := selected && m.Seq <= through && m.Time >= since
		isDue := isCommand(m.Header) && !mqttsession.Expired(m.Header, now.Sub(firstStored(&m)))
		if hasPassed && isDue {
			subj := d.acc.Mapped(local)
			if i := slices.IndexFunc(late, func(in mqttsession.Interest) bool { return in.Covers(subj) }); i >= 0 {
				missed.add(m.Seq, strings.Clone(m.Subject))
				subscriber = late[i].ID.Subscriber
			}
		}
		return m.Seq < through
	}
	err := d.stream.View(func(store storage.Store, _ sync.Locker) error { return store.Scan(after+1, visit) })
	return missed, subscriber, err
}
