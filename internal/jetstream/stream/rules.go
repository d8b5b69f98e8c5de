package stream

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Rules is a version of the semantics by which records are applied. A record is always replayed
// under the version that first applied it; see [Machine.SetRules].
type Rules uint8

const (
	// RulesFirst differs from RulesSecond as follows:
	//
	//   - Limits remove stored messages even with discard new.
	//   - Messages that no consumer needs count against limits.
	//   - Messages from edges are stored regardless of the stream's settings.
	//   - Nothing expires in a sealed stream.
	//   - A message of a batch may expect a sequence that the same batch assigns.
	RulesFirst Rules = 1
	// RulesSecond treats a stored subject such as "a.*" as a pattern in limits, rollups and
	// expected sequences. It checks limits only per message of a batch. A replicated stream starts
	// with this version, because some nodes may not know a newer one.
	RulesSecond Rules = 2
	// RulesThird takes the subject of a rollup literally, also if it has wildcards.
	RulesThird Rules = 3
	// RulesFourth needs version 3 of the cluster protocol. It checks api.HeaderExpectedMsgs, and makes the largest
	// backlog of an MQTT queue give way. That queue obeys all that session.Env.Screens names.
	// A stream and its mirrors take the subject of a rollup as a pattern. An object store skips the chunks
	// that an export repeats. A copy obeys [command.Copy.Consumes], and counts the duplicates that it skips.
	// The origin headers of a copied message do not count against max_msg_size, and one above max_bytes is rejected.
	// An interest stream rejects an exported message that no consumer wants.
	// While the clock is behind, timestamps depend on its latest logged reading.
	RulesFourth Rules = 4
	// RulesFifth needs version 7 of the cluster protocol. A stream skips the repeats of a site's edges (repeats.go).
	// A cluster's import follows its origin's removals.
	RulesFifth Rules = 5
	// RulesSixth needs version 9 of the cluster protocol. Capture streams and orders remember IDs for two days, and
	// compare the payloads of late repeats (repeat_ids.go). Limits obey [command.HoldExceeds].
	RulesSixth Rules = 6
	// RulesCurrent is the version for new records. All replicas must switch to it at the same
	// entry; see "Rules" in the engine's README.
	RulesCurrent = RulesSixth
)

// SetRules selects the version of the replay rules by which the following records are applied.
// After a replay, set [RulesCurrent].
func (m *Machine) SetRules(by Rules) { m.rules = by }

// Rules returns the version of the rules by which the next record is applied.
func (m *Machine) Rules() Rules { return m.rules }

// raise applies a command that switches the stream to a newer version of the replay rules.
func (m *Machine) raise(c *command.Rules) error {
	if Rules(c.Number) > RulesCurrent {
		return fmt.Errorf("rules %d are %w", c.Number, storage.ErrFormat)
	}
	if Rules(c.Number) > m.rules {
		// Mark the configuration as changed, so that the next checkpoint saves the new version. The
		// version is part of the replica identity, which is written only together with the
		// configuration.
		m.rules, m.dirtyConfig = Rules(c.Number), true
	}
	return nil
}

// treatsAsPattern reports whether this stored subject must be treated as a wildcard pattern,
// because the record is replayed by older rules that did so.
func (m *Machine) treatsAsPattern(name string) bool {
	return m.rules <= RulesSecond && name != "" && storage.HasWildcard(name)
}

// DropsUnneeded reports whether Apply itself removes new messages that no consumer needs. Under
// RulesFirst, the caller must do that.
func (m *Machine) DropsUnneeded() bool { return !m.firstRules() }
