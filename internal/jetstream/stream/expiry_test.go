package stream

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// Under every configuration, an Expire record removes all messages that have expired. An expired
// message that stayed would cause new Expire records forever.
func TestNothingStaysDue(t *testing.T) {
	ttls := []string{"", "", "1s", "5s", "never", "1m"}
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		m := newMachine(t, func(c *api.StreamConfig) {
			c.AllowMsgTTL, c.AllowRollup = true, true
			c.MaxAge = time.Duration(rnd.IntN(3)) * 7 * time.Second
			c.SubjectDeleteMarkerTTL = time.Duration(rnd.IntN(2)) * 3 * time.Second
			c.Retention = []api.RetentionPolicy{api.LimitsPolicy, api.InterestPolicy, api.WorkQueuePolicy}[rnd.IntN(3)]
			c.Discard = []api.DiscardPolicy{api.DiscardOld, api.DiscardNew}[rnd.IntN(2)]
		})
		now, ahead, told := int64(0), int64(0), rnd.IntN(2) == 0
		for step := range 100 {
			if told && rnd.IntN(10) == 0 { // the wall clock jumps
				by := rnd.Int64N(1000*sec) - 500*sec
				now, ahead = now+by, ahead-by
				apply(t, m, (&command.Expire{Time: now, Aged: now + ahead}).AppendTo(nil))
			}
			now += rnd.Int64N(2 * sec)
			switch rnd.IntN(12) {
			case 0:
				apply(t, m, (&command.DeleteMsg{Seq: 1 + rnd.Uint64N(m.store.State().Last+1)}).AppendTo(nil))
			case 1:
				cfg := *m.Config()
				cfg.DenyDelete, cfg.DenyPurge = true, cfg.DenyPurge || rnd.IntN(2) == 0
				if step > 80 {
					cfg.Sealed, cfg.MaxAge, cfg.DenyPurge, cfg.AllowRollup = true, 0, true, false
				}
				b, err := json.Marshal(&cfg)
				if err != nil {
					t.Fatal(err)
				}
				apply(t, m, (&command.SetConfig{JSON: b}).AppendTo(nil))
			default:
				var hdr []string
				if ttl := ttls[rnd.IntN(len(ttls))]; ttl != "" {
					hdr = []string{HeaderTTL, ttl}
				}
				apply(t, m, pub(now, fmt.Sprint(rnd.IntN(4)), "", hdr...))
			}
			at, ok := m.NextExpiry()
			if !ok || at > now+ahead {
				continue
			}
			c := &command.Expire{Now: now}
			if told {
				c = m.Due(now, now+ahead)
			}
			r := apply(t, m, c.AppendTo(nil))
			if next, ok := m.NextExpiry(); r.Removed == 0 || ok && next <= now+ahead {
				t.Fatalf("seed %d, step %d: %d removed at %v, the next is due at %v; %+v", seed, step, r.Removed, now, next, m.Config())
			}
		}
	}
}

// In a sealed stream, messages still expire by their TTL, but no delete marker replaces them.
func TestSealedStreamExpires(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) {
		c.AllowMsgTTL, c.AllowRollup, c.SubjectDeleteMarkerTTL, c.MaxMsgsPer = true, true, time.Minute, 1
	})
	apply(t, m, pub(0, "a", "", HeaderTTL, "1s"))
	apply(t, m, pub(0, "b", ""))
	m.cfg.Sealed = true
	if r := apply(t, m, (&command.Expire{Now: 2 * sec}).AppendTo(nil)); r.Removed != 1 {
		t.Errorf("removed %d", r.Removed)
	}
	if st := m.store.State(); st.Msgs != 1 || st.Last != 2 {
		t.Errorf("%+v", st)
	}
	if at, ok := m.NextExpiry(); ok {
		t.Errorf("next expiry %d", at)
	}
}
