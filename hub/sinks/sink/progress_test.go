package sink

import (
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
)

func TestWaitingAfterARestart(t *testing.T) {
	p := progress{now: func() time.Time { return noon }, memo: Memo{Identity: "a", Last: 100, Sequence: 100, Committed: noon}}
	p.setReplica(&replica{First: 1, Last: 102, Msgs: 102, identity: "a", config: &api.StreamConfig{}})
	for _, want := range []uint64{2, 102} {
		var s fleet.Sink
		p.describe(&s, 0)
		if s.Waiting != want {
			t.Errorf("%d wait, want %d", s.Waiting, want)
		}
		p.setPosition(&Position{}) // the destination answers, and is empty
	}
}
