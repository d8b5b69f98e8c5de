package service

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
	"petiole/storage/memstore"
)

// recounting is a store that records how often a consumer counts all its undelivered messages from
// scratch.
type recounting struct {
	storage.Store
	recounts int
}

func (s *recounting) NumPending(f storage.Filter, seq uint64) uint64 {
	s.recounts++
	return s.Store.NumPending(f, seq)
}

// When expiry, a rollup or a short purge removes messages, each consumer's count of undelivered
// messages stays correct without being computed from scratch. Each consumer ends in the same state
// as if it had been notified with MsgsPurged.
func TestCutsCountNoBacklog(t *testing.T) {
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		store := &recounting{Store: memstore.New()}
		leader, follower := replicaOn(t, store), loggedReplica(t)
		leader.Machine.SetRemovalBatch(1 << 20)
		follower.Machine.SetRemovalBatch(1 << 20)
		d := deliveryOf(t, leader)
		leader.Lock()
		apply := func(cmd []byte) (removed uint64) {
			for _, r := range []*replica.Replica{leader, follower} {
				res, err := r.ExecuteLocked(cmd)
				if err != nil || res.Refused != nil {
					t.Fatal(err, res.Refused)
				}
				removed = res.Removed
			}
			return removed
		}
		subject := func() string { return fmt.Sprint("s.", rnd.IntN(12)) }
		cfg := *leader.Config()
		cfg.AllowRollup = true
		doc, _ := json.Marshal(&cfg)
		apply((&command.SetConfig{JSON: doc}).AppendTo(nil))
		for range 300 {
			apply((&command.Publish{Time: 1, Subject: subject()}).AppendTo(nil))
		}
		for i := range []int{6, NotifyEach + 3}[seed%2] {
			start := []string{`"all"`, `"last_per_subject"`, fmt.Sprint(`"by_start_sequence","opt_start_seq":`, 1+rnd.IntN(40))}[i%3]
			doc := fmt.Appendf(nil, `{"durable_name":"c%d","ack_policy":"explicit","deliver_policy":%s,"filter_subject":%q}`, i, start, []string{"s.*", subject()}[i%2])
			apply((&command.ConsumerCreate{Name: fmt.Sprint("c", i), Created: 1, Config: doc}).Append(nil))
		}
		for step := range 25 {
			apply((&command.Publish{Time: 1, Subject: subject()}).AppendTo(nil))
			store.recounts = 0
			st, removed := store.State(), uint64(0)
			switch rnd.IntN(4) {
			case 0:
				removed = apply((&command.Expire{Time: 1, Aged: 1, Below: st.First + 1 + rnd.Uint64N(5)}).AppendTo(nil))
			case 1:
				name := subject()
				s, _ := store.Subject(name)
				removed = s.Msgs
				apply((&command.Publish{Time: 1, Subject: name, Header: []byte("NATS/1.0\r\nNats-Rollup: sub\r\n\r\n")}).AppendTo(nil))
			case 2:
				removed = apply((&command.Purge{Subject: subject(), Keep: rnd.Uint64N(20)}).AppendTo(nil))
			case 3:
				removed = apply((&command.Purge{Keep: st.Msgs - 2}).AppendTo(nil))
			}
			if store.recounts > 0 {
				t.Fatalf("seed %d, step %d: %d backlogs were counted again", seed, step, store.recounts)
			}
			if removed == 0 {
				continue
			}
			d.settle(store.State())
			follower.Consumers.Purged()
			for name, c := range leader.Consumers.All() {
				if !bytes.Equal(c.Machine.Snapshot(), follower.Consumers.Get(name).Machine.Snapshot()) {
					t.Fatalf("seed %d, step %d: consumer %s differs from one that heard of a purge", seed, step, name)
				}
				m := d.MachineLocked(name)
				got := m.Info(time.Now()).NumPending
				if m.Recount(); got != m.Info(time.Now()).NumPending {
					t.Fatalf("seed %d, step %d: consumer %s has %d pending, want %d", seed, step, name, got, m.Info(time.Now()).NumPending)
				}
			}
		}
		leader.Unlock()
	}
}
