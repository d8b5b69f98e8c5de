package ingest

import (
	"slices"
	"sync/atomic"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	protocol "petiole/internal/nats/wire"
	"petiole/sync/frame"
	"petiole/sync/reduce"
)

// firstRewritten returns the index of the first message that the hub has to change before storing it,
// or -1.
func (x *export) firstRewritten(msgs []command.IngestMsg) int {
	for i := range msgs {
		if m := &msgs[i]; m.Header != nil && x.hasReserved(m) || x.objects.changes(m.Subject) || x.rejects(m) || x.swap.appliesTo(m) {
			return i
		}
	}
	return -1
}

// rejects reports whether a gap must take the message's place.
func (x *export) rejects(m *command.IngestMsg) bool {
	return x.onlySummaries && !reduce.IsSummary(m.Header)
}

// rewrite removes a message's reserved headers, except for an origin that nests, and adds that of a swap. If the message
// describes an object of an object store, it also gives the object the name that it has at the hub.
func (x *export) rewrite(m *command.IngestMsg) {
	m.Header = x.split(m).withoutReserved()
	if x.swap.appliesTo(m) {
		m.Header = protocol.WithHeader(nil, m.Header, x.swap.key, x.swap.value)
	}
	if x.objects.changes(m.Subject) {
		m.Subject, m.Data = x.objects.apply(m.Subject, m.Data)
	}
}

// writeRewritten stores a batch in which the hub changes some messages.
//
// Edge and hub compare their histories by a running hash over the messages as the edge sent them.
// If a stream stores only the first part of a command, it computes that hash itself from the stored
// messages. So each changed message must be the last of its command.
func (x *export) writeRewritten(rest command.Ingest, done func(frame.Position, error)) error {
	var failed atomic.Pointer[error] // the first error of any of the batch's commands; it is reported as the outcome of the whole batch
	note := func(_ frame.Position, err error) {
		if err != nil {
			failed.CompareAndSwap(nil, &err)
		}
	}
	for failed.Load() == nil {
		part := x.cutRewritten(&rest)
		if part == nil {
			return x.write(&rest, func(pos frame.Position, err error) {
				if first := failed.Load(); first != nil {
					err = *first
				}
				done(pos, err)
			})
		}
		if err := x.write(part, note); err != nil {
			return err
		}
	}
	return *failed.Load()
}

// cutRewritten finds the first message in rest that the hub has to change, and changes it. It moves
// all messages up to and including that one from rest into a new command, which it returns. It
// returns nil if rest need not be split further.
func (x *export) cutRewritten(rest *command.Ingest) *command.Ingest {
	i := x.firstRewritten(rest.Msgs)
	if i < 0 {
		return nil
	}
	m := &rest.Msgs[i]
	chain := rest.ChainAt(m.Seq)
	x.rewrite(m)
	gaps := 0
	for gaps < len(rest.Gaps) && rest.Gaps[gaps].First < m.Seq {
		gaps++
	}
	part := *rest
	part.Through, part.Chain, part.Msgs, part.Gaps = m.Seq, chain, rest.Msgs[:i+1], rest.Gaps[:gaps]
	if x.rejects(m) { // it must not reach the log either
		part.Msgs = part.Msgs[:i]
		part.Gaps = append(slices.Clip(part.Gaps), command.Gap{First: m.Seq, Last: m.Seq, Reason: uint8(exportdata.GapDeleted)})
	}
	if m.Seq == rest.Through {
		rest.Msgs, rest.Gaps = part.Msgs, part.Gaps
		return nil
	}
	rest.First, rest.PrevChain, rest.Msgs, rest.Gaps = m.Seq+1, chain, rest.Msgs[i+1:], rest.Gaps[gaps:]
	return &part
}
