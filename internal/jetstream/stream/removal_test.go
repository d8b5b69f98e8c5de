package stream

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// goOn continues the unfinished long removal, such as a purge, by the given number of messages. It
// reports whether work is left.
func goOn(t *testing.T, m *Machine, by uint64) bool {
	t.Helper()
	rm := m.Removal()
	if rm == nil {
		return false
	}
	c := &command.Sweep{Removal: rm.ID, Remove: by}
	if pattern, ok := rm.Scan(); ok {
		c.Last = true
		m.store.Subjects(pattern, func(subject string, st storage.SubjectState) bool {
			if rm.Takes(m.Config(), st) > 0 {
				c.Subjects = append(c.Subjects, subject)
			}
			return true
		})
	}
	apply(t, m, c.AppendTo(nil))
	return m.Removal() != nil
}

// Removing messages over several records has the same result as removing them at once, despite
// concurrent publishes, removals and restarts.
func TestPieces(t *testing.T) {
	for seed := range uint64(400) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		at := []*Machine{newMachine(t, nil), newMachine(t, nil)}
		at[0].SetRemovalBatch(1 << 30)
		at[1].SetRemovalBatch(1 + rnd.IntN(20))
		both := func(rec []byte) {
			t.Helper()
			for _, m := range at {
				apply(t, m, rec)
			}
		}
		publish := func(n int) {
			for range n {
				both(pub(1, fmt.Sprintf("s.%d.%d", rnd.IntN(9), rnd.IntN(2)), "x"))
			}
		}
		publish(20 + rnd.IntN(200))
		for range 5 {
			st := at[0].store.State()
			switch rnd.IntN(4) {
			case 0:
				cfg := *at[0].Config()
				cfg.MaxMsgs = 1 + rnd.Int64N(int64(st.Msgs)+1)
				both(configured(t, &cfg))
			case 1:
				cfg := *at[0].Config()
				cfg.MaxMsgsPer = 1 + rnd.Int64N(20)
				both(configured(t, &cfg))
			default:
				c := &command.Purge{Subject: []string{"", "s.*.1", "s.1.1", "s.>", ">"}[rnd.IntN(5)]}
				if rnd.IntN(2) == 0 {
					c.Seq = st.First + rnd.Uint64N(st.Msgs+2)
				} else {
					c.Keep = rnd.Uint64N(30)
				}
				both(c.AppendTo(nil))
			}
			by := 1 + rnd.Uint64N(30)
			for goOn(t, at[1], by) {
				m := at[1]
				left := m.store.State().Msgs
				if rnd.IntN(3) == 0 {
					publish(1)
				}
				if now := m.store.State().Msgs; m.removing(removeTotals) && now > left {
					t.Fatalf("seed %d: %d messages have become %d, though there are too many", seed, left, now)
				}
				if rnd.IntN(10) == 0 {
					st := m.store.State()
					m.store.Freeze(storage.LSN(m.removals.last+1), m.Changes())
					m.Saved()
					again, err := New(*m.Config(), m.UID(), m.store)
					if err != nil {
						t.Fatal(err)
					}
					again.SetRemovalBatch(int(m.removals.batchSize))
					if at[1] = again; m.store.State() != st {
						t.Fatal("a restart changes the state")
					}
				}
			}
			if a, b := at[0].store.State(), at[1].store.State(); a != b {
				t.Fatalf("seed %d: at once %+v, in pieces %+v", seed, a, b)
			}
			publish(rnd.IntN(30))
		}
	}
}

func configured(t *testing.T, cfg *api.StreamConfig) []byte {
	t.Helper()
	b, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return (&command.SetConfig{JSON: b}).AppendTo(nil)
}

// When a stream enables TTLs, it finds the TTLs of messages that edges sent earlier, over several
// records if needed. During that scan, max_age must not remove a message with TTL "never".
func TestFindTTLs(t *testing.T) {
	for _, restart := range []bool{false, true} {
		m := newMachine(t, func(c *api.StreamConfig) { c.MaxAge = 10 * time.Second })
		m.SetRemovalBatch(10)
		in := &command.Ingest{Edge: "E", UID: [16]byte{1}, Incarnation: 1, Base: 1, First: 1, Through: 100}
		in.PrevChain = exportdata.Seed(in.UID, 1, 1)
		for i := range uint64(100) {
			msg := command.IngestMsg{Seq: i + 1, Time: int64(i), Subject: "s"}
			if ttl := []string{"", "never", "5s", ""}[i%4]; ttl != "" {
				msg.Header = header(HeaderTTL, ttl)
			}
			in.Msgs = append(in.Msgs, msg)
		}
		apply(t, m, (&command.Expire{Time: 100, Aged: 100}).AppendTo(nil)) // records the time at which the edge's messages arrive
		if r := apply(t, m, in.AppendTo(nil)); r.Err != nil {
			t.Fatal(r.Err)
		}
		cfg := *m.Config()
		cfg.AllowMsgTTL = true
		apply(t, m, configured(t, &cfg))
		for left := true; left; {
			due := m.Due(20*sec, 20*sec)
			due.Below = 101 // ask for all old messages to expire, as if the scan for TTLs were complete
			apply(t, m, due.AppendTo(nil))
			left = goOn(t, m, 7)
			if restart && m.store.Freeze(1, m.Changes()) {
				m.Saved()
				var err error
				if m, err = New(*m.Config(), m.UID(), m.store); err != nil {
					t.Fatal(err)
				}
				m.SetRemovalBatch(10)
			}
		}
		apply(t, m, m.Due(20*sec, 20*sec).AppendTo(nil))
		if st := m.store.State(); st.Msgs != 25 || st.First != 2 {
			t.Errorf("left are %+v, want the 25 that never expire", st)
		}
		if at, ok := m.NextExpiry(); ok {
			t.Errorf("something expires at %d", at)
		}
	}
}

// One record removes a limited number of expired messages, unless all have expired.
func TestExpireInPieces(t *testing.T) {
	for _, never := range []bool{false, true} {
		m := newMachine(t, func(c *api.StreamConfig) { c.MaxAge, c.AllowMsgTTL = time.Second, true })
		const n = 3*maxAged + 100
		want := uint64(1)
		for i := range n {
			if hdr := []string{HeaderTTL, "never"}; never && i < 100 {
				apply(t, m, pub(1, "s", "", hdr...))
				want++
			} else {
				apply(t, m, pub(1, "s", ""))
			}
		}
		apply(t, m, pub(2*sec, "s", "")) // this message stays
		most := uint64(maxAged)
		if never {
			most = maxExpire
		}
		for now := 2*sec + 1; ; {
			if at, ok := m.NextExpiry(); !ok || at > now {
				break
			}
			if r := apply(t, m, m.Due(now, now).AppendTo(nil)); r.Removed == 0 || r.Removed > most {
				t.Fatalf("a record removes %d messages, want at most %d", r.Removed, most)
			}
		}
		if st := m.store.State(); st.Msgs != want {
			t.Errorf("%d messages are left, want %d", st.Msgs, want)
		}
	}
}

// Sweep records refer to a long removal by its ID, so an ID is never reused, even after a restart.
func TestRemovalsAfterRestart(t *testing.T) {
	m := newMachine(t, nil)
	m.SetRemovalBatch(1)
	for want := range uint64(3) {
		for range 4 {
			apply(t, m, pub(1, "s.a", "x"))
		}
		apply(t, m, (&command.Purge{Keep: 1}).AppendTo(nil))
		if rm := m.Removal(); rm == nil || rm.ID != want+1 {
			t.Fatalf("the removal is %+v, want number %d", rm, want+1)
		}
		for goOn(t, m, 2) {
		}
		m.store.Freeze(storage.LSN(want+1), m.Changes())
		m.Saved()
		again, err := New(*m.Config(), m.UID(), m.store)
		if err != nil {
			t.Fatal(err)
		}
		m = again
		m.SetRemovalBatch(1)
	}
}

// After a purge, the entries of removed messages leave the TTL heap a few at a time, and the
// remaining message still expires.
func TestPurgedTTLsGoInPieces(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgTTL = true })
	const n = 5 * maxExpire
	for range n {
		apply(t, m, pub(1, "s", "", HeaderTTL, "1s"))
	}
	if _, err := m.store.Purge("", 0, 1); err != nil {
		t.Fatal(err)
	}
	if _, ok := m.NextExpiry(); !ok || len(m.ttls.heap) != n-maxExpire {
		t.Fatalf("one call drops %d entries, want %d", n-len(m.ttls.heap), maxExpire)
	}
	for range 4 {
		apply(t, m, m.Due(2*sec, 2*sec).AppendTo(nil))
	}
	if _, ok := m.NextExpiry(); ok || m.store.State().Msgs != 0 {
		t.Errorf("%d entries and %d messages are left", len(m.ttls.heap), m.store.State().Msgs)
	}
}
