package proposal

import (
	"bytes"
	"errors"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/storage"
)

// stalledLog applies nothing. The engine begins to close as soon as the log has a command.
type stalledLog struct {
	ordering.Proposer
	life     *lifecycle.Group
	proposed int
}

func (l *stalledLog) Propose(storage.GroupID, any, ...[]byte) error {
	l.proposed++
	return nil
}

func (l *stalledLog) Kick()                      { l.life.Cancel() }
func (l *stalledLog) Abandoned() <-chan struct{} { return nil }

// A retry during a shutdown would create a second stream of the same name.
func TestNothingFollowsAnAbandonedCommand(t *testing.T) {
	log := &stalledLog{life: lifecycle.New(nil)}
	create := (&command.StreamCreate{Name: "A"}).AppendTo(nil)
	for range 2 {
		if _, err := Wait(log, log.life, storage.MetaGroup, create); !errors.Is(err, lifecycle.ErrClosed) {
			t.Errorf("the error is %v", err)
		}
	}
	if log.proposed != 1 {
		t.Errorf("the log has %d commands", log.proposed)
	}
}

func TestTagsKeepTheirReplies(t *testing.T) {
	var tags []*Publish
	for n := range 3 * blockTags {
		tags = append(tags, NewPublish(nil, bytes.Repeat([]byte{byte(n)}, n)))
	}
	for n, p := range tags {
		if !bytes.Equal(p.Reply, bytes.Repeat([]byte{byte(n)}, n)) {
			t.Fatalf("tag %d has the reply %v", n, p.Reply)
		}
	}
}

func TestTagOfRequestIsNotAllocated(t *testing.T) {
	reply := []byte("_INBOX.0123456789abcdefghijkl.01234567") // a reply subject of the form that nats.go's Request uses
	if n := testing.AllocsPerRun(1000, func() { NewPublish(nil, reply) }); n > 0 {
		t.Errorf("%v allocations for a reply of %d bytes", n, len(reply))
	}
}
