package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

// ledger records what clients have observed of one stream.
type ledger struct {
	w       *world
	name    string
	config  object
	durable bool   // the stream has a durable consumer named C
	expires bool   // the stream has a max_age, so any message may expire
	maxMsgs uint64 // the stream's limit on the number of messages

	mu        sync.Mutex
	seqs      map[uint64]uint64 // sequences by message id, from acknowledgements and reads
	ids       map[uint64]uint64 // message ids by sequence
	acked     map[uint64]bool   // the acknowledged sequences
	highest   uint64            // the highest sequence observed
	delivered map[uint64]bool
	confirmed map[uint64]bool // the sequences whose consumer acknowledgement was confirmed
	removed   map[uint64]bool // the sequences whose removal was requested; the value is true if the removal was also confirmed
}

func (w *world) newLedger(name string, config object) *ledger {
	l := &ledger{
		w: w, name: name, config: streamConfig(name, config), seqs: map[uint64]uint64{}, ids: map[uint64]uint64{},
		acked: map[uint64]bool{}, delivered: map[uint64]bool{}, confirmed: map[uint64]bool{}, removed: map[uint64]bool{},
	}
	w.ledgers = append(w.ledgers, l)
	return l
}

func streamConfig(name string, settings object) object {
	config := object{"name": name, "subjects": []string{name + ".*"}, "num_replicas": 3, "allow_direct": true, "duplicate_window": time.Hour}
	config["compression"] = []string{"s2", "none"}[len(name)%2]
	maps.Copy(config, settings)
	return config
}

// payload returns the contents of the message with that id.
func payload(id uint64) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, id), 1<<(id*0x9e3779b97f4a7c15>>32%10))
}

// sawLocked records that a client has observed a message, and checks it against all earlier
// observations.
func (l *ledger) sawLocked(seq uint64, data []byte) {
	if len(data) < 8 || !bytes.Equal(data, payload(binary.BigEndian.Uint64(data))) {
		l.w.violate("%s: message %d was never published: %.40x", l.name, seq, data)
		return
	}
	id := binary.BigEndian.Uint64(data)
	if other, ok := l.ids[seq]; ok && other != id {
		l.w.violate("%s: sequence %d was given to id %d, and now to id %d", l.name, seq, other, id)
	}
	if other, ok := l.seqs[id]; ok && other != seq && !l.expires { // a duplicate is allowed in a stream with max_age, which shortens the duplicate window
		l.w.violate("%s: id %d is stored twice, at %d and %d", l.name, id, other, seq)
	}
	l.ids[seq], l.seqs[id], l.highest = id, seq, max(l.highest, seq)
}

func (l *ledger) last() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.highest
}

// publish sends a few messages at once. It repeats them until they are acknowledged or the traffic ends.
func (l *ledger) publish(c *client) error {
	floor, msgs := l.last(), make([]message, 1+c.IntN(6))
	for i := range msgs {
		id := uint64(l.w.tick())
		header := wire.AppendHeader(nil, "Nats-Msg-Id", fmt.Sprint(id))
		msgs[i] = message{subject: fmt.Sprint(l.name, ".", c.IntN(5)), header: header, data: payload(id)}
	}
	for {
		var refusal error
		err := c.exchange(msgs, func(i int, m message) {
			var ack api.PubAck
			if err := m.decode(&ack); err != nil {
				refusal = err
				return
			}
			if ack.Sequence <= floor {
				l.w.violate("%s: a message published after sequence %d got %d", l.name, floor, ack.Sequence)
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.sawLocked(ack.Sequence, msgs[i].data)
			l.acked[ack.Sequence], msgs[i].subject = true, ""
		})
		msgs = slices.DeleteFunc(msgs, func(m message) bool { return m.subject == "" })
		if err = errors.Join(err, c.failed(refusal)); len(msgs) == 0 || !l.w.busy.Load() {
			return err
		}
		c.rest(200 * time.Millisecond)
	}
}

// consume fetches messages and acknowledges them. While the test's traffic runs, it leaves some
// unacknowledged.
func (l *ledger) consume(c *client) error {
	var acks []message
	var seqs []uint64
	for _, m := range c.fetch(l.name, "C") {
		if seq := l.deliver(m); c.IntN(20) > 0 || !l.w.busy.Load() {
			acks, seqs = append(acks, message{subject: m.reply, data: []byte("+ACK")}), append(seqs, seq)
		}
	}
	return c.exchange(acks, func(i int, m message) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if m.status() == 0 && len(m.data) == 0 {
			l.confirmed[seqs[i]] = true
		}
	})
}

func (l *ledger) deliver(m message) (seq uint64) {
	tokens := strings.Split(m.reply, ".")
	seq, _ = strconv.ParseUint(tokens[slices.Index(tokens, "C")+2], 10, 64)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.confirmed[seq] {
		l.w.violate("%s: message %d is delivered after its acknowledgement was confirmed (%s)", l.name, seq, m.reply)
	}
	l.sawLocked(seq, m.data)
	l.delivered[seq] = true
	return seq
}

// drain consumes until the consumer has nothing left.
func (l *ledger) drain(c *client) error {
	var info api.ConsumerInfo
	if err := errors.Join(l.consume(c), c.call("CONSUMER.INFO."+l.name+".C", nil, &info)); err != nil {
		return err
	}
	if info.NumPending > 0 || info.NumAckPending > 0 {
		return fmt.Errorf("%d messages wait, %d are not acknowledged", info.NumPending, info.NumAckPending)
	}
	return nil
}

// remove deletes or erases a recent message, or purges the stream up to that message.
func (l *ledger) remove(c *client) error {
	last := l.last()
	if last < l.maxMsgs {
		return nil
	}
	last -= c.Uint64N(l.maxMsgs)
	first, verb, body := last, "STREAM.MSG.DELETE.", object{"seq": last, "no_erase": c.IntN(8) > 0}
	if c.IntN(3) == 0 {
		first, verb, body = 1, "STREAM.PURGE.", object{"seq": last + 1}
	}
	err := c.call(verb+l.name, body, nil)
	l.mu.Lock()
	defer l.mu.Unlock()
	for seq := first; seq <= last; seq++ {
		l.removed[seq] = l.removed[seq] || err == nil
	}
	return err
}

// inspect checks that the stream's info is not stale.
func (l *ledger) inspect(c *client) error {
	var info api.StreamInfo
	floor := l.last()
	err := c.call("STREAM.INFO."+l.name, nil, &info)
	if errors.Is(err, api.ErrStreamNotFound) || err == nil && info.State.LastSeq < floor {
		l.w.violate("%s: after sequence %d, node %s reports sequence %d and error %v", l.name, floor, c.at, info.State.LastSeq, err)
	}
	return err
}

// audit compares the stream's messages with what clients have observed.
func (l *ledger) audit(stored map[uint64][]byte, sum *counts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for seq, data := range stored {
		l.sawLocked(seq, data)
	}
	if l.maxMsgs > 0 && uint64(len(stored)) > l.maxMsgs {
		l.w.violate("%s: %d messages exceed the limit", l.name, len(stored))
	}
	for seq := uint64(1); seq <= l.highest; seq++ {
		mustGo, mayGo := l.removed[seq]
		if l.config["retention"] == "workqueue" {
			mustGo, mayGo = l.confirmed[seq], l.delivered[seq]
		}
		mayGo = mayGo || l.expires || l.maxMsgs > 0 && seq+l.maxMsgs <= l.highest
		_, there := stored[seq]
		switch {
		case there && mustGo:
			l.w.violate("%s: message %d is back after its removal", l.name, seq)
		case !there && !mayGo:
			l.w.violate("%s: message %d of %d is lost (acknowledged: %t)", l.name, seq, l.highest, l.acked[seq])
		case !l.acked[seq]:
		case l.durable && !l.delivered[seq]:
			l.w.violate("%s: the consumer never got message %d", l.name, seq)
		case there || l.delivered[seq]:
			sum.Found++
		default:
			sum.Removed++
		}
	}
	sum.Acked += len(l.acked)
}
