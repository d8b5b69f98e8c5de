package deliver

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"

	"petiole/internal/fleet/sparkplug"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file withholds a replaced computer's retained messages on the topics that its successor has set or cleared.
// It does the same with the Sparkplug messages of a node that has been born at the successor.
// All evidence is in stored headers, so each leader and each import comes to the same result.

// RetainedReader reads the retained MQTT messages, whichever node leads them.
type RetainedReader interface {
	ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error)
}

// retainedHeader returns the header of a subject's retained message, if it has one.
func (d *deliverer) retainedHeader(subj string) (header []byte, found bool, _ error) {
	store := d.set.o.Retained()
	if store == nil {
		return nil, false, nil
	}
	page, err := store.ReadRetained(d.id.Account, mqttsession.RetainedQuery{Subjects: []string{subj}, Max: 1})
	if err != nil {
		return nil, false, fmt.Errorf("the retained messages cannot be read: %w", err)
	}
	if len(page.Messages) == 0 {
		return nil, false, nil
	}
	return page.Messages[0].Header, true, nil
}

func headerText(header []byte, key string) string {
	value, _ := wire.HeaderValue(header, key)
	return string(value)
}

// swap identifies the replacement of an edge's computer by the values of two headers.
type swap struct{ edge, joined string }

// swapOf returns the swap that has replaced a message's sender, if there is one.
func swapOf(header []byte) (s swap, replaced bool) {
	s.joined = headerText(header, command.HeaderOldComputer)
	if s.joined == "" || headerText(header, command.HeaderCopied) != "" {
		return swap{}, false
	}
	s.edge = headerText(header, command.HeaderEdge)
	return s, true
}

// decidingSubject returns the subject whose messages say which computer a subject belongs to.
func decidingSubject(subj string) string { return cmp.Or(sparkplug.NodeBirth(subj), subj) }

// whileInService reports whether a message is a retained one or a node's birth, from the computer that then served the edge.
func (s swap) whileInService(subj string, header []byte) bool {
	decides := broker.AsksToRetain(header) || sparkplug.NodeBirth(subj) == subj
	return decides && headerText(header, command.HeaderEdge) == s.edge && headerText(header, command.HeaderOldComputer) == ""
}

// fromSuccessor reports whether such a message is from the new computer.
func (s swap) fromSuccessor(subj string, header []byte) bool {
	if !s.whileInService(subj, header) {
		return false
	}
	if joined := headerText(header, command.HeaderNewComputer); joined != "" {
		return joined == s.joined
	}
	joined, _ := time.Parse(time.RFC3339Nano, s.joined)
	stored, _ := time.Parse(time.RFC3339Nano, headerText(header, command.HeaderTime)) // zero without origin headers
	return stored.Sub(joined) > command.NewComputerFor/2
}

// takeover says whether the new computer of a swap has set a topic.
type takeover struct {
	swap
	done bool
}

// maxTakeovers limits the subjects in [term.takeovers].
const maxTakeovers = 100_000

// withholdSuperseded finishes the items of b that must not be published. It must see each batch once, in order.
func (d *deliverer) withholdSuperseded(b *batch) (err error) {
	t := &d.term
	if t.takeovers == nil || len(t.takeovers) > maxTakeovers {
		t.takeovers = map[string]takeover{}
	}
	for i := range b.items {
		it := &b.items[i]
		s, replaced := swapOf(it.Header)
		key := it.Subject
		if replaced {
			key = decidingSubject(key)
		}
		known, cached := t.takeovers[key]
		switch {
		case replaced && known.swap != s:
			known.swap = s
			if known.done, err = d.takenOver(s, it); err != nil {
				t.takeovers = nil // the batch comes again
				return err
			}
			t.takeovers[key] = known
		case cached && !known.done && known.fromSuccessor(key, it.Header):
			t.takeovers[key] = takeover{known.swap, true}
		}
		if replaced && known.done {
			it.done = true
		}
	}
	return nil
}

// takenOver reports whether the new computer has set an item's topic before. The retained messages know a value
// that the stream has removed. The stream knows one that is cleared, expired, overwritten or not delivered yet.
func (d *deliverer) takenOver(s swap, it *item) (found bool, _ error) {
	header, _, err := d.retainedHeader(it.subject)
	if err != nil {
		return false, err
	}
	if s.fromSuccessor(it.Subject, header) {
		return true, nil
	}
	subj := decidingSubject(it.Subject)
	err = d.stream.View(func(store storage.Store, _ sync.Locker) (err error) {
		for m := *it.Message; m.Seq > 1; {
			if m, err = store.LoadLast(subj, m.Seq-1); err != nil {
				return err
			}
			if s.whileInService(subj, m.Header) {
				found = s.fromSuccessor(subj, m.Header)
				break
			}
		}
		return nil
	})
	if errors.Is(err, storage.ErrNotFound) {
		return false, nil
	}
	return found, err
}
