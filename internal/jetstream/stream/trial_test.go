package stream

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// Try predicts the result of applying the same record, and does not change the machine.
func TestTryJudgesLikeApply(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	m := newMachine(t, func(c *api.StreamConfig) {
		c.Duplicates, c.MaxMsgs, c.Discard, c.AllowRollup, c.MaxMsgSize = 5*time.Second, 40, api.DiscardNew, true, 60
	})
	outcomes := map[string]int{}
	for i := range 2000 {
		var hdr []string
		for _, h := range []struct {
			key, value string
			in         int
		}{
			{HeaderMsgID, fmt.Sprint(r.IntN(8)), 2},
			{"Nats-Expected-Last-Sequence", fmt.Sprint(m.store.State().Last), 9},
			{"Nats-Expected-Last-Subject-Sequence", fmt.Sprint(r.IntN(3)), 9},
			{HeaderExpectedLastID, fmt.Sprint(r.IntN(8)), 9},
			{"Nats-Rollup", "all", 30},
		} {
			if r.IntN(h.in) == 0 {
				hdr = append(hdr, h.key, h.value)
			}
		}
		at := int64(i) * int64(time.Second)
		c := command.Publish{Time: at, Steady: at, Subject: fmt.Sprintf("s.%d", r.IntN(3)), Header: header(hdr...), Data: make([]byte, r.IntN(30))}
		ids, saved := m.ids.at, len(m.Changes())
		would, err := m.Try(c)
		if err != nil {
			t.Fatal(err)
		}
		if m.ids.at != ids || len(m.Changes()) != saved {
			t.Fatalf("message %d: the trial has changed the machine", i)
		}
		did := apply(t, m, c.AppendTo(nil))
		if did.Duplicate != would.Duplicate || !reflect.DeepEqual(did.Refused, would.Refused) || did.Duplicate && did.Seq != would.Seq {
			t.Fatalf("message %d with %v: tried %+v, done %+v", i, hdr, would.Result, did)
		}
		switch {
		case did.Refused != nil:
			outcomes[fmt.Sprint(did.Refused.ErrCode)]++
		case did.Duplicate:
			outcomes["duplicate"]++
		default:
			outcomes["stored"]++
		}
	}
	if len(outcomes) < 6 {
		t.Errorf("too few outcomes were met: %v", outcomes)
	}
}
