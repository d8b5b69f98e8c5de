package consumer

import "petiole/internal/jetstream/command"

// The ack floor depends on the order of events, as in nats-server. It moves past removed and
// filtered messages only when the lowest pending message leaves. A removal can overtake records
// that are not in the log yet:
//
//	live:   deliver 1, deliver 3, remove 1   floor 2
//	logged: deliver 1, remove 1, deliver 3   floor 1
//
// Clients have seen the live machine's floor, so the live machine records it.

// floorTime is the special Time value of a Progress record that sets the ack floor to its Seq and
// DSeq. Older versions ignore the record, because the message at the floor is not pending.
const floorTime = 0

// SyncFloor writes m's ack floor to the log if logged, the machine that applies m's records, has
// caught up but has a different floor. Call it after logged has applied a record or a purge.
func (m *Machine) SyncFloor(logged *Machine) {
	// Also compare the pending counts: during a long removal of messages, m may drop a pending
	// message before logged does.
	caughtUp := m.rev == logged.rev && len(m.pend) == len(logged.pend)
	if caughtUp && (m.floorS != logged.floorS || m.floorD != logged.floorD) {
		m.record(command.KindConsumerProgress, m.floorS, m.floorD, floorTime, "")
	}
}
