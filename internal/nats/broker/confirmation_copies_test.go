package broker

import (
	"testing"

	"petiole/internal/nats/access/accounts"
)

func TestEachSubjectOfAMessageHasItsOwnProducer(t *testing.T) {
	queue := accounts.StreamID{Account: "B", Name: "Q"}
	producer := func(r *Confirmation, stream accounts.StreamID, subject string) string {
		part, _ := r.joinAs(target{stream: stream}, []byte(subject))
		return part.Producer().Name
	}
	r := &Confirmation{Producer: Producer{Name: "p"}}
	first, second := producer(r, queue, "a.pos"), producer(r, queue, "audit")
	if first != "p" || second == first || producer(r, queue, "audit") != second || producer(r, accounts.StreamID{Account: "B", Name: "S"}, "audit") != "p" {
		t.Errorf("the copies are %+v", r.copies)
	}
	note := r.noteFor([]remotePart{{Stream: "Q", Queue: true, Copy: 1}})
	relayed, _ := note.open(&Account{name: "B"}, &Forwarded{Answer: func(string, uint64, *Lack) {}})
	if got := producer(relayed, queue, "audit"); got != second {
		t.Errorf("another node has the producer %q, want %q", got, second)
	}
}
