package node

import (
	"fmt"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/nats/access/accounts"
)

// This file watches the programs that read a hub's exported streams through durable consumers.

// The texts follow the consumer's name.
const (
	readerMissed   = "has missed messages that the stream removed first: keep its program running, or raise the stream's limits"
	readerRestored = "was set back by a restore, so its program may get the messages since the backup again: check for repeated work"
	readerRefilled = "may get messages again, because edges resend them after a restore or a deletion of the stream: check for repeated work"
)

func readerCondition(code health.Code, stream accounts.StreamID, consumer, text string) health.Condition {
	account := displayAccount(stream.Account)
	text = fmt.Sprintf("consumer %s of stream %s %s", consumer, accounts.Label(account, stream.Name), text)
	reader := health.Object{Type: health.ConsumerObject, Account: account, Name: stream.Name, Part: consumer}
	return code.New("%s", escape.Line(text)).Of(reader)
}

// missReporter returns [jetstream.Options.Missed]. Messages may expire as soon as the engine is open, so a report waits
// until opened is closed. The node then has its journal, unless its start has failed.
func (n *Node) missReporter(opened <-chan struct{}) func(accounts.StreamID, string, uint64) {
	return func(stream accounts.StreamID, consumer string, missed uint64) {
		go func() {
			<-opened
			if n.journal != nil {
				n.RecordEvent(readerCondition(health.ImportLost, stream, consumer, readerMissed).Occurred(missed, time.Now()))
			}
		}()
	}
}

// readerProblems lists the readers that a restore has set back.
func (n *Node) readerProblems() (list health.List) {
	if n.Engine == nil {
		return nil
	}
	for _, st := range n.Engine.Streams() {
		at, ok := n.Engine.WentBack(st)
		if !ok {
			continue
		}
		id := accounts.StreamID{Account: st.Account(), Name: st.Name()}
		for _, consumer := range st.Readers(at) {
			list.Add(readerCondition(health.ImportRepeats, id, consumer, readerRestored).Occurred(1, at))
		}
	}
	return list
}

// NoteRefill warns that an edge sends messages to a stream again. That covers the restores that readerProblems leaves out.
func (n *Node) NoteRefill(account, stream string) {
	n.Deliverers.Refilled(account, stream)
	st, ok := n.Engine.StreamOf(account, stream)
	if !ok {
		return
	}
	if _, reported := n.Engine.WentBack(st); reported {
		return
	}
	now := time.Now()
	id := accounts.StreamID{Account: account, Name: stream}
	for _, consumer := range st.Readers(now) {
		n.RecordEvent(readerCondition(health.ImportRepeats, id, consumer, readerRefilled).Occurred(1, now))
	}
}
