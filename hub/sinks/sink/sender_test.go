package sink

import (
	"testing"

	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

func TestSenderIsInTheRowButNotInItsID(t *testing.T) {
	origin := wire.AppendHeader(nil, "Petiole-Edge", "e", "Petiole-Sequence", "1", "Petiole-Time", "2027-01-01T00:00:00Z")
	named := NewRow(&storage.Message{Header: sender.NewStamp("till3", "").Append(nil, origin)})
	if string(named.Headers) != `{"Nats-Sender-User":"till3"}` || named.ID != NewRow(&storage.Message{Header: origin}).ID {
		t.Errorf("the row has %s and the ID %x", named.Headers, named.ID)
	}
}
