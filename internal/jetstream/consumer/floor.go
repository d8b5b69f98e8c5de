package consumer

import "petiole/internal/jetstream/command"

// A consumer has two machines: the live one serves clients, and the logged one applies the live
// one's records later. Their ack floors can differ, because the floor depends on the order of
// events, as in nats-server. It moves past removed and filtered messages only when the lowest
// unacknowledged message is acknowledged or removed. The logged machine may see a removal before a
// delivery that is not in the log yet:
//
//	live:   deliver 1, deliver 3, remove 1   floor 2
//	logged: deliver 1, remove 1, deliver 3   floor 1
//
// Clients have seen the live machine's floor, so the live machine writes its floor to the log.

// floorTime is a special value for the Time field of a Progress record. Such a record sets the ack
// floor to the record's Seq and DSeq.
const floorTime = 0

// SyncFloor keeps the ack floors of a consumer's two machines equal. m serves clients, and logged
// applies m's records. If logged has applied all of them but has a different floor, SyncFloor
// writes m's floor to the log. Call it after logged has applied a record or a purge.
func (m *Machine) SyncFloor(logged *Machine) {
	// Also compare the pending counts: during a long removal of messages, m may drop a pending
	// message before logged does.
	caughtUp := m.rev == logged.rev && len(m.pend) == len(logged.pend)
	if caughtUp && (m.floorS != logged.floorS || m.floorD != logged.floorD) {
		m.record(command.KindConsumerProgress, m.floorS, m.floorD, floorTime, "")
	}
}
