package journal

import (
	"errors"
	"fmt"
	"strconv"

	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/metadb"
)

// bucketRules records where in the log each version of the replay rules begins. Clients have seen a
// record's effect, so a newer version must replay it by the rules that first applied it.
//
//	key    number of the rules
//	value  LSN of the first record, both in decimal
//
// A clean stop that needs no logged or spilled record removes the entries, because an older version
// may run next.
const bucketRules = "rules"

// noRules is the value in ruleStarts for a version of the replay rules by which no record has been
// applied yet.
const noRules = ^storage.LSN(0)

// ruleStarts holds, for each version of the replay rules (see stream.Rules), the LSN of the first
// record that was applied by that version. The first version has no entry.
type ruleStarts [stream.RulesCurrent + 1]storage.LSN

// begin sets next as the start LSN of every version of the replay rules that has not been used yet.
func (s *ruleStarts) begin(next storage.LSN) {
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		s[r] = min(s[r], next)
	}
}

func rulesKey(r stream.Rules) string { return strconv.Itoa(int(r)) }

// loadRules reads the LSN at which each version of the replay rules begins. A new store, or one of
// an older version, lacks entries.
func (j *Journal) loadRules() error {
	j.rulesSaved = true
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		b, err := j.meta.Get(bucketRules, rulesKey(r))
		if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrCorrupt) {
			return fmt.Errorf("reading the log's replay rules: %w", err)
		}
		from, err := strconv.ParseUint(string(b), 10, 64)
		// When an older program stops cleanly, it removes only the entries of the rules versions
		// that it knows. The entry of a newer version is then left over. It is recognized by
		// starting before the previous version does, and is invalid.
		if j.rulesFrom[r] = storage.LSN(from); err != nil || j.rulesFrom[r] < j.rulesFrom[r-1] {
			j.rulesFrom[r], j.rulesSaved = noRules, false
		}
	}
	return nil
}

// SaveRules saves the LSN at which each version of the replay rules begins, unless that is already
// done. On a full disk the next call retries.
func (j *Journal) SaveRules() error {
	if j.rulesSaved {
		return nil
	}
	var entries []metadb.KV
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		entries = append(entries, metadb.KV{Key: rulesKey(r), Value: strconv.AppendUint(nil, uint64(j.rulesFrom[r]), 10)})
	}
	err := j.space.With(func() error { return j.meta.Put(bucketRules, entries...) })
	if err != nil && !space.IsFull(err) {
		return fmt.Errorf("saving the log's replay rules: %w", err)
	}
	j.rulesSaved = err == nil
	return nil
}

// forgetRules removes the entries of bucketRules.
func (j *Journal) forgetRules() error {
	var entries []metadb.KV
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		entries = append(entries, metadb.KV{Key: rulesKey(r)})
	}
	return j.meta.Put(bucketRules, entries...)
}

// Rules returns the version of the replay rules by which a record was first applied.
func (j *Journal) Rules(lsn storage.LSN) stream.Rules {
	r := stream.RulesCurrent
	for r > stream.RulesFirst && lsn < j.rulesFrom[r] {
		r--
	}
	return r
}
