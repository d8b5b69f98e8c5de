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

// bucketRules says where in the log each set of rules begins. Clients have seen a record's effect,
// so a newer version replays it by the rules of its first application.
//
//	key    number of the rules
//	value  LSN of the first record, both in decimal
//
// A clean stop that needs no logged or parked record removes the entry, because an older version
// may run next.
const bucketRules = "rules"

// noRules is the start of rules that have applied no record.
const noRules = ^storage.LSN(0)

var rulesKey = strconv.Itoa(int(stream.RulesInForce))

// loadRules reads where the current rules begin. A new or older store has no entry.
func (j *Journal) loadRules() error {
	b, err := j.meta.Get(bucketRules, rulesKey)
	switch {
	case errors.Is(err, storage.ErrNotFound), errors.Is(err, storage.ErrCorrupt):
		j.rulesFrom = noRules
		return nil
	case err != nil:
		return fmt.Errorf("reading by which rules the log is to be replayed: %w", err)
	}
	from, err := strconv.ParseUint(string(b), 10, 64)
	if j.rulesFrom, j.rulesSaved = storage.LSN(from), true; err != nil {
		j.rulesFrom, j.rulesSaved = noRules, false
	}
	return nil
}

// SaveRules saves where the current rules begin, once. On a full disk the next call retries.
func (j *Journal) SaveRules() error {
	if j.rulesSaved {
		return nil
	}
	err := j.space.With(func() error {
		return j.meta.Put(bucketRules, metadb.KV{Key: rulesKey, Value: strconv.AppendUint(nil, uint64(j.rulesFrom), 10)})
	})
	if err != nil && !space.Missing(err) {
		return fmt.Errorf("saving by which rules the log is to be replayed: %w", err)
	}
	j.rulesSaved = err == nil
	return nil
}

// Rules returns the rules by which a record was first applied.
func (j *Journal) Rules(lsn storage.LSN) stream.Rules {
	if lsn < j.rulesFrom {
		return stream.RulesInForce - 1
	}
	return stream.RulesInForce
}
