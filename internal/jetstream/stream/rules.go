package stream

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Rules number the ways in which records have been applied. A record of the log is
// always applied by the same: see [Machine.Replay].
type Rules uint8

const (
	// RulesFirst: limits remove what is stored from streams that refuse new
	// messages, too; messages that no consumer wants count for limits; what edges
	// send is stored whatever the stream's settings are; nothing expires once a stream
	// is sealed; messages of a batch may expect sequences that it gives itself.
	RulesFirst Rules = 1
	// RulesSecond: a stored subject such as "a.*" counts as a pattern in limits, rollups and
	// expected sequences, and limits see only single messages of a batch. A replicated stream begins
	// with them, as its nodes may know no others.
	RulesSecond Rules = 2
	// RulesCurrent are those of records that are applied for the first time. Replicas must change
	// them at the same entry: see "Rules" in the engine's README.
	RulesCurrent Rules = 3
)

// Replay has the records that follow applied by the rules of then. [RulesCurrent]
// ends it.
func (m *Machine) Replay(by Rules) { m.rules = by }

// Rules returns the rules by which the next record is applied.
func (m *Machine) Rules() Rules { return m.rules }

// raise applies a command that starts newer rules.
func (m *Machine) raise(c *command.Rules) error {
	if Rules(c.Number) > RulesCurrent {
		return fmt.Errorf("rules %d are %w", c.Number, storage.ErrFormat)
	}
	if Rules(c.Number) > m.rules {
		// A replica's mark holds the rules, and is saved with the configuration.
		m.rules, m.dirtyConfig = Rules(c.Number), true
	}
	return nil
}

// treatsAsPattern reports whether older rules take a stored subject for a pattern.
func (m *Machine) treatsAsPattern(name string) bool {
	return m.rules <= RulesSecond && name != "" && storage.HasWildcard(name)
}

// firstRules reports whether a record is replayed that was applied by the firstRules rules.
func (m *Machine) firstRules() bool { return m.rules == RulesFirst }

// Sifts reports whether messages that no consumer needs are gone when a record has
// been applied. By the first rules that is left to the machine's owner.
func (m *Machine) Sifts() bool { return !m.firstRules() }
