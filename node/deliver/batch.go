package deliver

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

const (
	// answerWithin is how long a round waits for its confirmations, and stopWithin how long after a stop has begun.
	answerWithin = 10 * time.Second
	stopWithin   = time.Second
)

var errNoAnswer = errors.New("the streams of MQTT do not answer: check them and the disk")

// batch is a page on its way to subscribers.
type batch struct {
	stored  []storage.Message
	items   []item // the selected messages
	refused bool   // the last round has failed
}

// item is the progress of one message.
type item struct {
	*storage.Message
	subject  string // as subscribers see it
	from     broker.Stored
	producer broker.Producer
	fills    bool // it must not replace a retained message

	sent    bool          // subscribers have had it, so only the streams of MQTT get further attempts
	taken   bool          // a subscriber or a session has taken it
	lacks   []broker.Lack // the outcome of the last attempt that had one
	done    bool
	expired bool
	lost    string // the cause
}

// newBatch selects the messages of a page. withOwn is as in [Spec.selects].
func (d *deliverer) newBatch(spec *Spec, page service.Page, withOwn bool) *batch {
	b := &batch{stored: page.Msgs, items: make([]item, 0, len(page.Msgs))}
	if len(page.Epochs) == 0 {
		page.Epochs = history.OfIdentity(d.stream.Identity())
	}
	var name string
	var epoch, through uint64
	id := streamHash(d.id)
	engine := d.set.o.Engine
	fromHub := spec.FromHub != nil && spec.FromHub(d.stream.SharedConfig())
	queues := spec.Queues || !spec.isImport() && !fromHub
	for i := range page.Msgs {
		m := &page.Msgs[i]
		local, from, ok := spec.selects(m, withOwn)
		if !ok {
			continue
		}
		if fromHub {
			from = broker.LinkEnd{Hub: true}
		}
		if queues && mqttsession.QoS(m.Header) == 0 {
			m.Header = wire.WithHeader(nil, wire.WithoutHeader(nil, m.Header, mqttheader.QoS), mqttheader.QoS, "1")
		}
		if m.Seq > through { // a restore uses sequences again, and those must not pass for repeats
			epoch, through = epochOf(page.Epochs, m.Seq)
			name = fmt.Sprintf("\x00deliver %s %s %x", d.id.Account, d.id.Name, epoch)
		}
		at := broker.Position{Stream: id, Epoch: epoch, Seq: m.Seq, Mixed: d.mixed}
		d.mixed = d.mixed || mqttsession.QoS(m.Header) == 0
		it := item{Message: m, subject: d.acc.Mapped(local), from: broker.Stored{LinkEnd: from, Position: at}}
		it.from.Exported = engine.HasExports() && engine.Exports(d.id.Account, d.id.Name, []byte(m.Subject))
		it.producer = broker.Producer{Name: name, Epoch: 1, Seq: m.Seq, FloorEpoch: 1, FloorSeq: page.Msgs[0].Seq}
		switch {
		case it.subject == "": // a mapping drops it
			continue
		case reserved(local) || reserved(it.subject):
			it.done, it.lost = true, lostReserved
		case spec.Denies != nil && (spec.Denies([]byte(local)) || spec.Denies([]byte(it.subject))):
			it.done, it.lost = true, lostToDeny
		}
		b.items = append(b.items, it)
	}
	return b
}

// streamHash returns [broker.Position.Stream].
func streamHash(id accounts.StreamID) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, id)
	return h.Sum64()
}

// reserved reports whether a subject belongs to servers, or to the inbox of a request.
func reserved(subj string) bool {
	return guard.Classify(subj) != guard.Ordinary || guard.HasPrefix(subj, "_INBOX.")
}

// subjects returns each subject of the batch once.
func (b *batch) subjects() []string {
	list := make([]string, len(b.items))
	for i := range b.items {
		list[i] = b.items[i].subject
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// publish offers the unfinished messages of b. It returns nil when all are finished. After a refusal the oldest goes
// alone, so that no other overtakes it.
func (d *deliverer) publish(ctx context.Context, spec *Spec, b *batch) (err error) {
	if b.refused {
		err = d.round(ctx, spec, b, 1)
	}
	for err == nil && slices.ContainsFunc(b.items, func(it item) bool { return !it.done }) {
		err = d.round(ctx, spec, b, len(b.items))
	}
	b.refused = err != nil
	return err
}

// outcome is the result of one attempt.
type outcome struct {
	item  *item
	lacks []broker.Lack
}

// round offers up to most messages, and waits for their confirmations. It offers none after it has heard of a refusal.
func (d *deliverer) round(ctx context.Context, spec *Spec, b *batch, most int) error {
	outcomes := make(chan outcome, most)
	open := 0
	now := d.set.o.Now()
	var refused atomic.Bool
	var header []byte
	for i := 0; i < len(b.items) && open < most && !refused.Load(); i++ {
		it := &b.items[i]
		if it.done {
			continue
		}
		r := &broker.Confirmation{
			Producer:    it.producer,
			StreamsOnly: it.sent,
			Only:        it.lacks,
			Done: func(lacks []broker.Lack) {
				if len(lacks) > 0 {
					refused.Store(true)
				}
				outcomes <- outcome{it, lacks}
			},
		}
		header, it.expired = AppendHeader(header[:0], it.Message, now)
		if it.expired {
			if spec.Misdated != nil && spec.Misdated(it.from.Edge, firstStored(it.Message)) {
				it.lost = lostToClock
			}
			d.pub.ExpireStored(&wire.Event{Subject: []byte(it.subject), Header: it.Header}, &it.from, r)
		} else {
			if it.fills {
				header = wire.WithHeader(nil, header, mqttsession.HeaderReplaces, "0")
			}
			m := &wire.Event{Subject: []byte(it.subject), Header: spec.Confine(header), Data: it.Data}
			if d.pub.PublishStored(m, &it.from, r) {
				it.taken = true
			}
		}
		it.sent = true
		open++
	}
	d.pub.FlushRead()
	return await(ctx, outcomes, open)
}

// await applies n outcomes, and returns the first reason for another round.
func await(ctx context.Context, outcomes <-chan outcome, n int) (failure error) {
	timeout := time.NewTimer(answerWithin)
	defer timeout.Stop()
	for stopping := ctx.Done(); n > 0; {
		select {
		case o := <-outcomes:
			n--
			if err := o.item.settle(o.lacks); failure == nil {
				failure = err
			}
		case <-stopping:
			stopping = nil
			timeout.Reset(stopWithin)
		case <-timeout.C:
			return errNoAnswer
		}
	}
	return failure
}

// settle records the outcome of an attempt. It returns an error if the message needs another.
func (it *item) settle(lacks []broker.Lack) error {
	it.lacks = nil
	for _, l := range lacks {
		switch {
		case l.Reason == mqttsession.ReasonSuperseded: // a client has just set the topic
		case l.Cause == broker.Rejected:
			it.lost = fmt.Sprintf("the stream %s has refused them (%s); raise the limits in the `mqtt` block", l.Stream.Name, l.Reason)
		default:
			it.lacks = append(it.lacks, l)
		}
	}
	it.done = len(it.lacks) == 0
	if it.done {
		return nil
	}
	return fmt.Errorf("the stream %s does not take its messages: %s", it.lacks[0].Stream.Name, it.lacks[0].Reason)
}
