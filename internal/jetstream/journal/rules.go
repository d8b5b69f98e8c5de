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

// noRules is the start of rules that have applied no record.
const noRules = ^storage.LSN(0)

// ruleStarts holds the first LSN of each version of the rules. The first version has no entry.
type ruleStarts [stream.RulesCurrent + 1]storage.LSN

// begin sets next as the start of all rules that have not applied a record yet.
func (s *ruleStarts) begin(next storage.LSN) {
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		s[r] = min(s[r], next)
	}
}

func rulesKey(r stream.Rules) string { return strconv.Itoa(int(r)) }

// loadRules reads where the rules begin. A new or older store lacks entries.
func (j *Journal) loadRules() error {
	j.rulesSaved = true
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		b, err := j.meta.Get(bucketRules, rulesKey(r))
		if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrCorrupt) {
			return fmt.Errorf("reading the log's replay rules: %w", err)
		}
		from, err := strconv.ParseUint(string(b), 10, 64)
		// An older version's clean stop removes only the entries that it knows. The remaining
		// entries then start before their predecessors, and are invalid.
		if j.rulesFrom[r] = storage.LSN(from); err != nil || j.rulesFrom[r] < j.rulesFrom[r-1] {
			j.rulesFrom[r], j.rulesSaved = noRules, false
		}
	}
	return nil
}

// SaveRules saves where the rules begin, once. On a full disk the next call retries.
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

// Rules returns the rules by which a record was first applied.
func (j *Journal) Rules(lsn storage.LSN) stream.Rules {
	r := stream.RulesCurrent
	for r > stream.RulesFirst && lsn < j.rulesFrom[r] {
		r--
	}
	return r
}
