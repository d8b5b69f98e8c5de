package reduce

import (
	"iter"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/sparkplug"
)

const manyMetrics = "the rule's Sparkplug nodes have more than 10,000 metrics; divide them among several rules"

// birth is the latest birth of a Sparkplug source. Its entry's key is the subject of the source's tags.
type birth struct {
	*sparkplug.Birth
	stamp int64 // when the edge stored it

	presence
	clocks
	connection
	timelines []timeline // one for each metric
	changed   []bool     // for each stored page
	assumed   bool       // no page is stored yet; see [birth.assumeTimelines]
	whole     bool       // it is a node, and the rule gets all messages that its seq counts
}

func newBirth(defined *sparkplug.Birth, stamp int64) *birth {
	return &birth{Birth: defined, stamp: stamp, timelines: make([]timeline, defined.Metrics()), changed: make([]bool, pagesOf(defined))}
}

// succeed takes over what the source's former birth has learnt about the metrics that both define.
func (b *birth) succeed(former *birth) {
	b.presence, b.clocks, b.connection = former.presence, former.clocks, former.connection
	b.superseded = false
	for i := range b.timelines {
		if j := former.IndexOf(b.Name(i)); j >= 0 {
			b.timelines[i], former.timelines[j] = former.timelines[j], timeline{}
		} else {
			b.timelines[i].shown = b.ended // an earlier birth may have had it
		}
	}
}

// birthTable has the births of a rule's sources.
type birthTable struct {
	table
	metrics      int          // the sum of their weights
	certificates Certificates // may be nil
	selection    subject.Set  // see [Reducer.SetSelection]
	disputes     []*entry     // the nodes with a disputed death, the earliest first

	// What the next batch holds, besides the entries.
	pages     []page
	deletions []Change
}

// current returns the entry of a source whose definitions are in force, or nil.
func (t *birthTable) current(key string) *entry {
	if e := t.byKey[key]; e != nil && !e.birth.superseded {
		return e
	}
	return nil
}

// weight is what a birth counts towards the limit.
func (b *birth) weight() int { return max(1, b.Metrics()) }

// A birth's entry has one of these as its due, so that the dead leave a full table first. They stay until then,
// because a late will can precede more data, and the next birth needs their timelines.
const dead, alive = 0, 1

// Certificate is the server's copy of a source's latest birth.
type Certificate struct {
	Subject string // of the birth
	Time    int64  // when the server stored it
	Data    []byte
}

// Certificates yields the certificates whose births match a subject pattern, oldest first.
type Certificates func(pattern string) iter.Seq[Certificate]

// UseCertificates lets the reducer look up the births that it has not read.
func (r *Reducer) UseCertificates(c Certificates) { r.births.certificates = c }

// recall adds the missing births of a source and its node from their certificates. The device may be "*". It
// returns why one of the source's certificates is unusable, or "".
func (r *Reducer) recall(source sparkplug.NodeOrDevice, stamp int64) (reason string) {
	if r.births.certificates == nil {
		return ""
	}
	oldest := r.restored // a backup's certificates may be outdated
	if node := source.WithDevice(""); source != node {
		r.recall(node, stamp)
		if e := r.births.byKey[node.TagSubject()]; e != nil {
			oldest = max(oldest, e.birth.stamp) // a node's birth ends those of its devices
		}
	}
	if r.births.current(source.TagSubject()) != nil {
		return ""
	}
	for c := range r.births.certificates(source.BirthSubject()) {
		born, _ := sparkplug.ParseSubject(c.Subject)
		key := born.TagSubject()
		e := r.births.byKey[key]
		known := e != nil && (!e.birth.superseded || c.Time <= e.birth.stamp)
		if known || c.Time < oldest || c.Time > stamp || len(key) > maxGroup {
			continue
		}
		if defined, err := sparkplug.Define(c.Data); err != nil {
			reason = "its birth is unreadable: " + err.Error()
		} else {
			reason = r.keepBirth(born, newBirth(defined, c.Time))
		}
	}
	return reason
}

// birthsOf returns the birth of a device, or those of a node and its devices, in the order of their subjects.
func (r *Reducer) birthsOf(source sparkplug.NodeOrDevice) (found []*entry) {
	key := source.TagSubject()
	if e := r.births.byKey[key]; e != nil {
		found = append(found, e)
	}
	if source.Device != "" {
		return found
	}
	key += "."
	for _, e := range r.births.queue {
		if strings.HasPrefix(e.key, key) {
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(a, b *entry) int { return strings.Compare(a.key, b.key) })
	return found
}

// keepBirth adds the birth of a source that has no current one, or says why it cannot.
func (r *Reducer) keepBirth(source sparkplug.NodeOrDevice, b *birth) (reason string) {
	t := &r.births
	if e := t.byKey[source.TagSubject()]; e != nil {
		b.succeed(e.birth)
		r.forgetBirth(e)
	}
	for t.metrics+b.weight() > r.maxKeys {
		if len(t.queue) == 0 || t.first().due == alive {
			return manyMetrics
		}
		r.forgetBirth(t.first())
	}
	b.whole = t.selectsWhole(source)
	e := &entry{due: alive, birth: b}
	r.key = append(r.key[:0], source.TagSubject()...)
	r.insert(&t.table, e)
	t.touch(e)
	t.touchPages(e)
	t.metrics += b.weight()
	return ""
}

func (r *Reducer) forgetBirth(e *entry) {
	r.births.endDispute(e)
	r.births.remove(e)
	r.births.deletePages(e)
	r.births.metrics -= e.birth.weight()
	e.birth, r.dirty = nil, true
}

// DropBirth forgets one birth. It returns false if none is left.
func (r *Reducer) DropBirth() bool {
	if len(r.births.queue) == 0 {
		return false
	}
	r.forgetBirth(r.births.first())
	return true
}
