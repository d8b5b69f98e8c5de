package cli

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/nats/broker/sender"
	"petiole/node/ops/admin"
)

func TestStatusListsSenders(t *testing.T) {
	var out strings.Builder
	err := writeStatus(&out, &admin.Status{Senders: []sender.Report{
		{User: "till3", Client: "a\x1b", Address: "10.0.0.7:50112", Msgs: 2, Bytes: 2048, Paused: 58 * time.Second},
	}})
	if want := `user "till3", client "a\x1b", 10.0.0.7:50112: 2 messages (2.0 KiB) in the last minute, paused for 58s`; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("got %s, %v", &out, err)
	}
}
