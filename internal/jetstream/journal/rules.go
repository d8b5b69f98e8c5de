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
type ruleStarts struct {
	from   [stream.RulesCurrent + 1]storage.LSN
	latest stream.Rules // the version for new records; older than the current one during a trial
}

// begin returns a copy in which each unused version up to latest starts at next.
func (s ruleStarts) begin(latest stream.Rules, next storage.LSN) *ruleStarts {
	s.latest = latest
	for r := stream.RulesSecond; r <= latest; r++ {
		s.from[r] = min(s.from[r], next)
	}
	return &s
}

func rulesKey(r stream.Rules) string { return strconv.Itoa(int(r)) }

// loadRules reads the LSN at which each version of the replay rules begins. A new store, or one of
// an older version, lacks entries.
func (j *Journal) loadRules(latest stream.Rules) error {
	s := &ruleStarts{latest: latest}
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
		s.from[r] = storage.LSN(from)
		if err != nil || r > latest || s.from[r] == noRules || s.from[r] < s.from[r-1] {
			s.from[r], j.rulesSaved = noRules, false
		}
	}
	j.rules.Store(s)
	return nil
}

// SaveRules saves the LSN at which each version of the replay rules begins, unless that is already
// done. On a full disk the next call retries.
func (j *Journal) SaveRules() error {
	j.rulesMu.Lock()
	defer j.rulesMu.Unlock()
	if j.rulesSaved {
		return nil
	}
	if err := j.writeRules(j.rules.Load()); !space.IsFull(err) {
		return err
	}
	return nil
}

// RaiseRules makes [stream.RulesCurrent] apply from the next record on. No record may be applied
// during the call. After an error the rules are unchanged.
func (j *Journal) RaiseRules() error {
	j.rulesMu.Lock()
	defer j.rulesMu.Unlock()
	if j.LatestRules() == stream.RulesCurrent {
		return nil
	}
	if err := j.wal.SyncWritten(); err != nil { // after a power cut the log must still reach the new start
		return err
	}
	return j.writeRules(j.rules.Load().begin(stream.RulesCurrent, j.Applied()+1))
}

// writeRules saves s, and then puts it into effect. The caller holds rulesMu.
func (j *Journal) writeRules(s *ruleStarts) error {
	var entries []metadb.KV
	for r := stream.RulesSecond; r <= stream.RulesCurrent; r++ {
		entries = append(entries, metadb.KV{Key: rulesKey(r), Value: strconv.AppendUint(nil, uint64(s.from[r]), 10)})
	}
	if err := j.space.With(func() error { return j.meta.Put(bucketRules, entries...) }); err != nil {
		return fmt.Errorf("saving the log's replay rules: %w", err)
	}
	j.rules.Store(s)
	j.rulesSaved = true
	return nil
}

// LatestRules returns the version of the replay rules for new records.
func (j *Journal) LatestRules() stream.Rules { return j.rules.Load().latest }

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
	r, s := stream.RulesCurrent, j.rules.Load()
	for r > stream.RulesFirst && lsn < s.from[r] {
		r--
	}
	return r
}
