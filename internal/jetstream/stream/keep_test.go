package stream

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// keeper applies records to a machine and expires its messages, as a stream's service does.
type keeper struct {
	*Machine
	t   *testing.T
	now int64
}

func newKeeper(t *testing.T, tweak func(*api.StreamConfig)) *keeper {
	k := &keeper{Machine: newMachine(t, tweak), t: t}
	k.pass(time.Hour)
	return k
}

// pass advances the clock, and applies the Expire records that become due.
func (k *keeper) pass(d time.Duration) {
	k.now += int64(d)
	k.do((&command.Expire{Time: k.now, Aged: k.now}).AppendTo(nil))
	for at, ok := k.NextExpiry(); ok && at <= k.now; at, ok = k.NextExpiry() {
		k.do(k.Due(k.now, k.now).AppendTo(nil))
	}
}

func (k *keeper) do(rec []byte) Result { return apply(k.t, k.Machine, rec) }

func (k *keeper) publish(n int) (refused int) {
	for range n {
		if k.do(pub(k.now, "s", "x")).Refused != nil {
			refused++
		}
	}
	return refused
}

func (k *keeper) want(what string, list ...uint64) {
	k.t.Helper()
	if got := seqs(k.t, k.Machine); !slices.Equal(got, list) {
		k.t.Errorf("%s: %v, want %v", what, got, list)
	}
}

func (k *keeper) restart() {
	k.store.Freeze(storage.LSN(1), k.Changes())
	err := k.store.Checkpoint()
	if err == nil {
		k.Machine, err = New(*k.Config(), k.UID(), k.store)
	}
	if err != nil || len(k.Unreadable()) > 0 {
		k.t.Fatal(err, k.Unreadable())
	}
}

// The keep duration counts from the delivery to the hub, both in a capture stream and in a stream
// with a maximum age.
func TestKeepCountsFromDelivery(t *testing.T) {
	for name, frees := range map[string]command.HoldRules{"capture": command.HoldFrees, "maximum age": 0} {
		t.Run(name, func(t *testing.T) {
			k := newKeeper(t, func(c *api.StreamConfig) {
				if frees == 0 {
					c.MaxAge = time.Second
				}
			})
			rules := frees | command.HoldKeep(time.Hour)
			k.do(holdOf("A", 0, rules))
			k.publish(4)
			k.pass(48 * time.Hour)
			k.want("unsent", 1, 2, 3, 4)
			k.do(holdOf("A", 1, rules))
			k.pass(30 * time.Minute)
			k.do(holdOf("A", 3, rules))
			k.restart()
			k.pass(29 * time.Minute)
			k.want("within the keep", 1, 2, 3, 4)
			k.pass(3 * time.Minute)
			k.want("after the first keep", 2, 3, 4)
			k.do(holdOf("A", 2, rules)) // the hub's position moves back, as after a restore from a backup
			k.pass(2 * time.Hour)
			k.want("the hub lacks one again", 3, 4)
			k.do(holdOf("A", 4, rules))
			k.do(holdOf("A", 4, frees))
			k.pass(time.Second)
			k.want("without a keep")
		})
	}
}

func TestKeepRemembersFewDeliveries(t *testing.T) {
	k := newKeeper(t, nil)
	for seq := range uint64(2000) {
		k.publish(1)
		k.do(holdOf("A", seq+1, command.HoldFrees|command.HoldKeep(1000*time.Second)))
		k.pass(time.Second)
	}
	if n, kept := len(k.holds.list[0].keep.deliveries), k.store.State().Msgs; n > keepSteps+1 || kept < 1000 || kept > 1020 {
		t.Errorf("%d deliveries for %d copies", n, kept)
	}
}

// To stay within its own limits, a stream evicts messages that it keeps only for an export's keep
// duration, but not messages that a consumer or the hub still needs.
func TestCopiesGiveWay(t *testing.T) {
	for name, discard := range map[string]api.DiscardPolicy{"new": api.DiscardNew, "old": api.DiscardOld} {
		t.Run(name, func(t *testing.T) {
			k := newKeeper(t, func(c *api.StreamConfig) { c.Retention, c.MaxMsgs, c.Discard = api.WorkQueuePolicy, 4, discard })
			rules := command.HoldLimits | command.HoldKeep(time.Hour)
			k.do(holdOf("A", 0, rules))
			k.publish(4)
			k.do(holdOf("A", 3, rules))
			for seq := range uint64(3) {
				k.do((&command.Acked{Seq: seq + 2}).AppendTo(nil))
			}
			k.want("consumed and kept", 1, 2, 3, 4)
			if refused := k.publish(2); refused > 0 {
				t.Errorf("%d messages are refused", refused)
			}
			k.want("full", 1, 4, 5, 6)
			if refused := k.publish(1); discard == api.DiscardNew && refused != 1 {
				t.Error("a message that is no copy has given way")
			}
		})
	}
}

// A message that the hub already has can be evicted if it is older than max_age, because it then
// stays only for the export's keep duration. A younger message cannot be evicted.
func TestAgedCopiesGiveWay(t *testing.T) {
	k := newKeeper(t, func(c *api.StreamConfig) { c.MaxAge, c.MaxMsgs, c.Discard = time.Minute, 3, api.DiscardNew })
	k.publish(1)
	k.do(holdOf("A", 1, command.HoldKeep(time.Hour)))
	k.pass(2 * time.Minute)
	k.publish(2)
	k.do(holdOf("A", 3, command.HoldKeep(time.Hour)))
	if refused := k.publish(2); refused != 1 {
		t.Errorf("%d of 2 messages are refused, want 1", refused)
	}
	k.want("full", 2, 3, 4)
}

func TestEvict(t *testing.T) {
	all := command.Evict{Bytes: 1 << 20, Unsent: true}
	for name, c := range map[string]struct {
		rules command.HoldRules
		evict command.Evict
		left  []uint64
		lost  uint64
	}{
		"one copy":          {command.HoldFrees, command.Evict{Bytes: 1}, []uint64{2, 3, 4}, 0},
		"only copies":       {command.HoldFrees, command.Evict{Bytes: 1 << 20}, []uint64{3, 4}, 0},
		"drop_oldest":       {command.HoldFrees, all, nil, 2},
		"reject":            {command.HoldFrees | command.HoldLimits, all, []uint64{3, 4}, 0},
		"a client's stream": {0, all, []uint64{1, 2, 3, 4}, 0},
	} {
		k := newKeeper(t, nil)
		k.publish(4)
		k.do(holdOf("A", 2, c.rules|command.HoldKeep(time.Hour)))
		k.do(c.evict.AppendTo(nil))
		k.want(name, c.left...)
		if lost, _ := k.Holds().LostBy("A"); lost != c.lost || len(k.Holds().List()) != 1 {
			t.Errorf("%s: %d lost, want %d; holds %+v", name, lost, c.lost, k.Holds().List())
		}
	}
}
