package stream

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// notices records an Observer's removal notifications.
type notices []string

func (*notices) Appended(uint64, string)             {}
func (n *notices) Removed(seq uint64, _ string)      { *n = append(*n, fmt.Sprint("removed ", seq)) }
func (*notices) RangeRemoving(string, storage.Span)  {}
func (n *notices) RangeRemoved(string, storage.Span) { n.Purged() }
func (n *notices) Purged()                           { *n = append(*n, "purged") }

// restarted returns the machine that a checkpoint of m restores.
func restarted(t *testing.T, m *Machine) *Machine {
	t.Helper()
	m.store.Freeze(m.store.Applied()+1, m.Changes())
	if err := m.store.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	again, err := New(*m.Config(), m.UID(), m.store)
	if err != nil {
		t.Fatal(err)
	}
	return again
}

// A consumer's ack floor moves further if removed messages are reported as a purge than if they are
// reported one by one. So a restarted replica must report an expiry to its consumers in the same
// way as one that kept running.
func TestExpiryIgnoresRestart(t *testing.T) {
	for _, restart := range []bool{false, true} {
		m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgTTL, c.MaxAge = true, time.Second })
		apply(t, m, pub(1, "a", "", HeaderTTL, "never"))
		apply(t, m, pub(2, "a", ""))
		apply(t, m, (&command.DeleteMsg{Seq: 1}).AppendTo(nil))
		if restart {
			m = restarted(t, m)
		}
		var told notices
		m.Observe(&told)
		apply(t, m, (&command.Expire{Time: 9 * sec, Aged: 9 * sec, Below: 3}).AppendTo(nil))
		if want := (notices{"purged"}); !slices.Equal(told, want) {
			t.Errorf("restart %v: consumers are told %q, want %q", restart, told, want)
		}
	}
}

func TestReleaseIgnoresRestart(t *testing.T) {
	for _, restart := range []bool{false, true} {
		m := newMachine(t, func(c *api.StreamConfig) { c.Retention = api.WorkQueuePolicy })
		apply(t, m, holdOf("A", 0, 0))
		apply(t, m, pub(1, "a", ""))
		apply(t, m, (&command.Acked{Seq: 1}).AppendTo(nil))
		apply(t, m, (&command.Purge{}).AppendTo(nil))
		apply(t, m, pub(2, "a", ""))
		apply(t, m, pub(3, "a", ""))
		apply(t, m, holdOf("A", 2, 0))
		if restart {
			m = restarted(t, m)
		}
		if got, want := apply(t, m, holdOf("A", 3, 0)).Released, (storage.Span{First: 3, Last: 3}); got != want {
			t.Errorf("restart %v: released %v, want %v", restart, got, want)
		}
	}
}

// A restart adds a time index entry only for messages that an older version stored without indexing
// them.
func TestAgesIgnoreRestart(t *testing.T) {
	m := newMachine(t, func(*api.StreamConfig) {})
	apply(t, m, pub(100*sec, "a", ""))
	apply(t, m, (&command.Expire{Time: 10 * sec, Aged: 101 * sec}).AppendTo(nil)) // the wall clock went back
	want := []TimeIndexEntry{{}, {First: 2, Begin: 101 * sec, Ahead: 91 * sec, Until: 101 * sec}}
	for i, record := range [][]byte{pub(10*sec, "a", ""), pub(10*sec, "a", ""), (&command.Skip{To: 7}).AppendTo(nil)} {
		apply(t, m, record)
		if m = restarted(t, m); !slices.Equal(m.ages.entries, want) {
			t.Fatalf("after record %d: marks %+v, want %+v", i, m.ages.entries, want)
		}
	}
	if _, err := m.store.Append(storage.Message{Time: 500 * sec, Subject: "a"}); err != nil {
		t.Fatal(err)
	}
	m, err := New(*m.Config(), m.UID(), m.store)
	if err != nil {
		t.Fatal(err)
	}
	if got := m.ages.stored(8, 500*sec); got != 591*sec {
		t.Errorf("the older program's message was stored at %d s, want 591", got/sec)
	}
}

// Under version 1 of the replay rules, a message with TTL "never" makes expiry remove messages one
// by one, even after that message has been removed.
func TestExpiryByFirstRules(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgTTL, c.MaxAge = true, time.Second })
	m.SetRules(RulesFirst)
	apply(t, m, pub(1, "a", "", HeaderTTL, "never"))
	apply(t, m, pub(2, "a", ""))
	apply(t, m, (&command.DeleteMsg{Seq: 1}).AppendTo(nil))
	var told notices
	m.Observe(&told)
	apply(t, m, (&command.Expire{Now: 9 * sec}).AppendTo(nil))
	if want := (notices{"removed 2"}); !slices.Equal(told, want) {
		t.Errorf("consumers are told %q, want %q", told, want)
	}
}
