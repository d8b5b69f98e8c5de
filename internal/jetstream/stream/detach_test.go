package stream

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// In a memory stream, a message that arrived in a batch does not keep the memory of the batch's
// whole record allocated.
func TestMemoryMessagesLeaveTheirBatch(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.Storage = api.MemoryStorage })
	record := (&command.Batch{Msgs: []command.Publish{{Time: 1, Subject: "a", Data: []byte("one")}, {Time: 1, Subject: "b"}}}).AppendTo(nil)
	apply(t, m, record)
	clear(record)
	if msg, err := m.store.Load(1); err != nil || string(msg.Data) != "one" {
		t.Errorf("the message is %q, %v", msg.Data, err)
	}
}
