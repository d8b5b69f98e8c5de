// Package sources watches each machine behind an export. A source is a subject, followed by the value of
// the rule's "by". A [Table] learns the sources from their messages, and finds those that have fallen silent
// or have lost a field.
//
// The package is pure: it has no clock, disk or goroutine. Times in integers are Unix nanoseconds.
package sources

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

const (
	// Max is the most sources of one table.
	Max = 10_000

	learnAfter = 3   // usable messages make a candidate a source that is expected to go on
	minRoom    = 100 // with less room than this, candidates push each other out
	// clockSlack is how far two judgements may lie apart before the clock counts as set.
	clockSlack = int64(time.Minute)
)

// Message describes one message of an export.
type Message struct {
	Subject  string
	Time     int64
	Readings []Reading // none without a rule
	Birth    bool      // of Sparkplug, which promises no further messages
}

// Reading describes the fields of a message, or one of its tags.
type Reading struct {
	Key, Tag []byte // the value of the rule's "by", and the tag's name; both may be empty
	Values
}

// Values has a bit for each of the rule's fields. A field without any is missing.
type Values struct {
	Usable uint8
	Blank  uint8 // such as null, which counts neither for the field nor against it
	Text   uint8 // in place of a number
	Alive  bool  // the rule has a use for the reading
}

const _ = uint8(1<<rule.MaxFields - 1) // a bit for each field fits

// Table has the sources of one export. It is not safe for concurrent use.
type Table struct {
	each   plan.Each
	rule   *rule.Rule // may be nil
	fields []string   // the names of the rule's fields

	byName     map[string]*machineState
	candidates []*machineState // the sources that are not learnt yet
	random     *rand.Rand
	fullAt     int64 // when a source last found no room

	start, now int64 // since when the clock has run steadily, and its last reading
	unsaved    Change

	// Scratch space for one message.
	name    []byte
	touched []*machineState
}

type machineState struct {
	name         string
	last, usable int64 // the times of its last message, and of its last usable one
	fields       []field
	index        int32 // among the candidates, or -1
	messages     uint8 // usable ones, up to learnAfter
	quiet        bool

	pending Values // of the message that Add is reading
	touched bool
}

func (s *machineState) learnt() bool { return s.messages >= learnAfter }

// New returns an empty table. r is nil for an export without a rule.
func New(each plan.Each, r *rule.Rule) *Table {
	t := &Table{each: each, rule: r, byName: map[string]*machineState{}, random: rand.New(rand.NewPCG(0, 0))}
	switch {
	case r == nil:
	case r.Fields == nil:
		t.fields = []string{"value"}
	default:
		for _, path := range r.Fields {
			t.fields = append(t.fields, path.Name())
		}
	}
	return t
}

// Private reports whether the rule hides subjects from the hub.
func (t *Table) Private() bool { return t.rule != nil && t.rule.Tokens != nil }

// Add takes a message. Its readings of one source count as one.
func (t *Table) Add(m Message) {
	t.name = appendTokens(t.name[:0], m.Subject, t.each.Tokens)
	subject := len(t.name)
	if len(m.Readings) == 0 {
		t.touch(t.find(), Values{Alive: true})
	}
	var s *machineState
	for i := range m.Readings {
		r := &m.Readings[i]
		t.name = appendWord(appendWord(t.name[:subject], r.Key), firstParts(r.Tag, t.each.Parts))
		if s == nil || s.name != string(t.name) {
			s = t.find()
		}
		t.touch(s, r.Values)
	}
	for _, s := range t.touched {
		if subject < len(m.Subject) && t.rule != nil && t.rule.Fields == nil {
			s.pending.Text = 0 // another of the machine's subjects may always have text
		}
		t.count(s, m.Time, m.Birth)
		s.pending, s.touched = Values{}, false
	}
	t.touched = t.touched[:0]
}

func (t *Table) touch(s *machineState, v Values) {
	if s == nil {
		return
	}
	if !s.touched {
		s.touched, t.touched = true, append(t.touched, s)
	}
	p := s.pending
	s.pending = Values{p.Usable | v.Usable, p.Blank | v.Blank, p.Text | v.Text, p.Alive || v.Alive}
}

// count applies a source's pending values, unless a restart has repeated their message.
func (t *Table) count(s *machineState, at int64, birth bool) {
	if !t.isAhead(s.last) && (at < s.last || at == s.last && t.rule == nil) {
		return
	}
	s.last = at
	if birth && s.pending.Alive && s.messages > 0 && !s.learnt() { // only the first one counts
		s.usable = at
		return
	}
	stored, news := t.stores(s), false
	for i := range s.fields {
		news = s.fields[i].add(s.pending, 1<<i, at) || news
	}
	if s.pending.Alive {
		news = news || s.quiet || !s.learnt()
		s.usable, s.quiet, s.messages = at, false, min(s.messages+1, learnAfter)
	}
	if s.learnt() {
		t.dropCandidate(s)
	}
	if stored || t.stores(s) {
		t.unsaved = max(t.unsaved, Progress)
		if news {
			t.unsaved = News
		}
	}
}

// isAhead reports whether the clock has gone back since it showed that time.
func (t *Table) isAhead(at int64) bool { return at > t.now+clockSlack }

// find returns the source called t.name, or nil if it is new and finds no room.
func (t *Table) find() *machineState {
	name := bounded(t.name)
	if s := t.byName[string(name)]; s != nil {
		return s
	}
	if len(t.byName) >= Max && !t.evict() {
		return nil
	}
	return t.addCandidate(string(name))
}

func (t *Table) addCandidate(name string) *machineState {
	s := &machineState{name: name, fields: make([]field, len(t.fields)), index: int32(len(t.candidates))}
	t.byName[s.name], t.candidates = s, append(t.candidates, s)
	return s
}

// evict removes a random candidate. In any fixed order, sources that take turns would push each other out.
func (t *Table) evict() bool {
	if len(t.candidates) < minRoom {
		t.fullAt = t.now
	}
	if len(t.candidates) == 0 {
		return false
	}
	s := t.candidates[t.random.IntN(len(t.candidates))]
	if s.messages > 1 {
		t.fullAt = t.now
	}
	t.remove(s)
	return true
}

func (t *Table) remove(s *machineState) {
	delete(t.byName, s.name)
	t.dropCandidate(s)
	if t.stores(s) {
		t.unsaved = News
	}
}

func (t *Table) dropCandidate(s *machineState) {
	if s.index >= 0 {
		last := t.candidates[len(t.candidates)-1]
		t.candidates[s.index], last.index = last, s.index
		t.candidates, s.index = t.candidates[:len(t.candidates)-1], -1
	}
}

// Forget removes the sources that match a pattern, in which * is any text. It returns their number.
func (t *Table) Forget(pattern string) (n int) {
	for name, s := range t.byName {
		if matches(pattern, name) {
			t.remove(s)
			t.fullAt = 0
			n++
		}
	}
	return n
}

// Selector selects readings by their source. It gets a message's subject, and the key and the tag of a [Reading].
type Selector func(subject, key, tag string) bool

// Stopped selects the sources that have stopped if an operator forgets a pattern. The bare pattern * selects only failing
// sources, because it also serves to end all alarms. The result does not use the table.
func (t *Table) Stopped(pattern string) Selector {
	selects, each := func(name string) bool { return matches(pattern, name) }, t.each
	if pattern == "*" {
		failing, peers := map[string]bool{}, t.peers()
		for name, s := range t.byName {
			lacks, _, _ := t.gaps(s, peers)
			failing[name] = s.quiet || len(lacks) > 0
		}
		selects = func(name string) bool { return failing[name] }
	}
	return func(subject, key, tag string) bool {
		name := appendWord(appendTokens(nil, subject, each.Tokens), []byte(key))
		return selects(string(bounded(appendWord(name, firstParts([]byte(tag), each.Parts)))))
	}
}

// Retain removes the sources whose subjects the export no longer takes, as far as their names show that.
func (t *Table) Retain(takes func(subject string) bool) {
	for name, s := range t.byName {
		if t.each.Tokens == 0 && len(name) <= maxName && !takes(subjectOf(name)) {
			t.remove(s)
		}
	}
}

func (t *Table) names() []string { return slices.Sorted(maps.Keys(t.byName)) }
