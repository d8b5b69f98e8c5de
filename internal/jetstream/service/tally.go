package service

import (
	"strings"

	"petiole/internal/base/subject"
)

// filterCount counts the stored messages that one filter selects.
type filterCount struct {
	patterns []string
	users    int
	n        int64
	lookup   uint64 // identifies the last subject lookup that matched, so that a message which matches several of the patterns counts once
}

// tallies counts newly stored messages once per distinct consumer filter, so that a commit need not
// visit each consumer. A consumer reads the count for its filter when it is next used.
type tallies struct {
	byFilter map[string]*filterCount
	index    subject.Filters[*filterCount] // created with byFilter
	last     uint64                        // the last sequence counted

	// The following fields describe the messages stored by the batch of records that is being
	// applied. These messages are not in the per-filter counts yet.
	runFirst, runLast uint64           // first and last sequence; 0: the batch has stored no message
	run               map[string]int64 // number of messages by subject

	found   []*filterCount
	lookups uint64
}

// acquire returns the counter of new messages for a filter. All consumers with the same filter
// share it.
func (ts *tallies) acquire(patterns []string) *filterCount {
	if len(patterns) == 0 {
		patterns = []string{">"}
	}
	key := strings.Join(patterns, " ")
	t := ts.byFilter[key]
	if t == nil {
		if ts.byFilter == nil {
			ts.byFilter, ts.run = map[string]*filterCount{}, map[string]int64{}
			ts.index = new(subject.Index[*filterCount])
		}
		t = &filterCount{patterns: patterns}
		ts.byFilter[key] = t
		for _, p := range patterns {
			_ = ts.index.Insert(p, "", t) // cannot fail: a consumer's filter is valid
		}
	}
	t.users++
	return t
}

func (ts *tallies) release(t *filterCount) {
	t.users--
	if t.users > 0 {
		return
	}
	delete(ts.byFilter, strings.Join(t.patterns, " "))
	for _, p := range t.patterns {
		ts.index.Remove(p, "", t)
	}
}

// add notes a newly stored message, which the next flush counts.
func (ts *tallies) add(seq uint64, subj string) {
	if ts.runFirst == 0 {
		ts.runFirst = seq
	}
	ts.runLast = seq
	ts.run[subj]++
}

// remove takes back a message that was passed to add and that flush has not counted yet. It reports
// whether the message was one of these.
func (ts *tallies) remove(seq uint64, subj string) bool {
	if ts.runFirst == 0 || seq < ts.runFirst {
		return false
	}
	ts.run[subj]--
	return true
}

// flush adds the messages stored since the last flush to the counts of the filters that match them.
func (ts *tallies) flush() {
	if ts.runFirst == 0 {
		return
	}
	for subj, n := range ts.run {
		ts.lookups++
		ts.found = ts.index.Plain(subj, ts.found)
		for _, t := range ts.found {
			if t.lookup != ts.lookups {
				t.lookup = ts.lookups
				t.n += n
			}
		}
	}
	ts.last, ts.runFirst = ts.runLast, 0
	clear(ts.run)
}

// catchUp updates a consumer's count of undelivered messages with the new messages that were
// counted for its filter. Call it before every use of the consumer's count.
func (ts *tallies) catchUp(c *liveConsumer) {
	if ts.last > c.countedSeq {
		c.m.MsgsAppended(c.countedSeq+1, ts.last, c.tally.n-c.countedN)
		c.markCounted(ts.last)
	}
}

// markCounted records that the consumer's pending count includes the messages up to seq.
func (c *liveConsumer) markCounted(seq uint64) { c.countedSeq, c.countedN = seq, c.tally.n }
