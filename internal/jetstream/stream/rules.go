package stream

// Rules number the ways in which records have been applied. A record of the log is
// always applied by the same: see [Machine.Replay].
type Rules uint8

const (
	// RulesFirst: limits remove what is stored from streams that refuse new
	// messages, too; messages that no consumer wants count for limits; what edges
	// send is stored whatever the stream's settings are; nothing expires once a stream
	// is sealed; messages of a batch may expect sequences that it gives itself.
	RulesFirst Rules = 1
	// RulesInForce are those of records that are applied for the first time. Replicas must change
	// them at the same entry: see "Rules" in the engine's README.
	RulesInForce Rules = 2
)

// Replay has the records that follow applied by the rules of then. [RulesInForce]
// ends it.
func (m *Machine) Replay(by Rules) { m.rules = by }

// first reports whether a record is replayed that was applied by the first rules.
func (m *Machine) first() bool { return m.rules == RulesFirst }

// Sifts reports whether messages that no consumer needs are gone when a record has
// been applied. By the first rules that is left to the machine's owner.
func (m *Machine) Sifts() bool { return !m.first() }
