package stream

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

func TestLimitsSpareUnsentMessages(t *testing.T) {
	const all, limited = "[1 2 3 4 5]", "[4 5]"
	count := func(c *api.StreamConfig) { c.MaxMsgs = 2 }
	for name, c := range map[string]struct {
		tweak           func(*api.StreamConfig)
		rules           Rules
		unsent, twoSent string
	}{
		"count":       {tweak: count, unsent: all, twoSent: "[3 4 5]"},
		"size":        {tweak: func(c *api.StreamConfig) { c.MaxBytes = 2500 }, unsent: all, twoSent: "[3 4 5]"},
		"age":         {tweak: func(c *api.StreamConfig) { c.MaxAge = 90 * time.Second }, unsent: all, twoSent: "[3 4 5]"},
		"discard new": {tweak: func(c *api.StreamConfig) { c.MaxMsgs, c.Discard = 2, api.DiscardNew }, unsent: "[1 2]", twoSent: "[1 2]"},
		"by subject":  {tweak: func(c *api.StreamConfig) { c.MaxMsgsPer = 2 }, unsent: limited, twoSent: limited},
		"memory":      {tweak: func(c *api.StreamConfig) { c.MaxMsgs, c.Storage = 2, api.MemoryStorage }, unsent: limited, twoSent: limited},
		"fifth rules": {tweak: count, rules: RulesFifth, unsent: limited, twoSent: limited},
	} {
		m := newRing(t, c.tweak, c.rules)
		if got := fmt.Sprint(seqs(t, m)); got != c.unsent {
			t.Errorf("%s: the stream has %s, want %s", name, got, c.unsent)
		}
		apply(t, m, holdOf("A", 2, command.HoldExceeds))
		expireRing(t, m)
		if got := fmt.Sprint(seqs(t, m)); got != c.twoSent {
			t.Errorf("%s: after two are sent it has %s, want %s", name, got, c.twoSent)
		}
	}
}

// Only the excess gives way, and it counts as lost.
func TestExcessIsEvicted(t *testing.T) {
	m := newRing(t, func(c *api.StreamConfig) { c.MaxMsgs = 2 }, 0)
	apply(t, m, command.Evict{Bytes: 1 << 20}.AppendTo(nil))
	if got := seqs(t, m); len(got) != 5 {
		t.Errorf("an eviction of delivered messages leaves %v", got)
	}
	apply(t, m, command.Evict{Bytes: 1 << 20, Excess: true}.AppendTo(nil))
	if lost, _ := m.Holds().LostBy("A"); fmt.Sprint(seqs(t, m)) != "[4 5]" || lost != 3 {
		t.Errorf("the stream has %v, and %d are lost", seqs(t, m), lost)
	}
}

// expireRing applies a ring's age limit at the time of its last message.
func expireRing(t *testing.T, m *Machine) {
	if m.cfg.MaxAge > 0 {
		apply(t, m, (&command.Expire{Time: int64(5 * time.Minute), Aged: int64(5 * time.Minute), Below: 4}).AppendTo(nil))
	}
}

// newRing returns an exported stream that has got one message of 1 kB a minute for five minutes.
func newRing(t *testing.T, tweak func(*api.StreamConfig), rules Rules) *Machine {
	m := newMachine(t, tweak)
	if rules != 0 {
		m.SetRules(rules)
	}
	apply(t, m, holdOf("A", 0, command.HoldExceeds))
	for i := range int64(5) {
		apply(t, m, pub((i+1)*int64(time.Minute), "s", string(make([]byte, 1000))))
	}
	expireRing(t, m)
	return m
}
