package stream

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// A site that has lost messages gets them again from its edges, and exports them under new sequences. Head office
// skips such a repeat if it finds the original in its stream. The order of origins only guides that search, and the
// content decides. So a wrong clock can cause a duplicate, but no loss.

// The keys of [repeats].
const (
	PrefixNewest  = "newest:"  // followed by a source (see cutSource); value: originOrder as text
	PrefixRepeats = "repeats:" // followed as PrefixPos; value: uvarint Repeats.Skipped, varint Repeats.Doubted
)

const (
	// maxSources bounds the edges' streams whose newest message is remembered. Each message of another is searched for.
	maxSources = 1 << 16
	// One search reads at most maxSearchReads messages. The searches of one record share that many, and readsPerMsg
	// for each of its messages.
	maxSearchReads, readsPerMsg = 4096, 64
	// maxLead is how far an origin's time may be ahead and still count as the newest. All later messages would
	// otherwise need a search, long after the clock was corrected.
	maxLead = time.Hour
)

// Repeats describes the search for repeats among the messages of a site.
type Repeats struct {
	Skipped uint64 // the repeats that were found; the site's positions count them as stored
	// Doubted is when the stream last stored a message that it may have had before, in Unix nanoseconds, or 0.
	Doubted int64
}

// repeats is the state of that search.
type repeats struct {
	newest  keyed[*originSource] // of each source; a later message needs no search
	exports keyed[*Repeats]      // by the keys of their positions
	skipped uint64               // the sum over exports
}

// originSource is one stream of an edge.
type originSource struct {
	name   string      // see cutSource
	newest originOrder // as of the last batch; zero unless the source is listed in [repeats]
	slot   int         // its index in the sources of the latest filter that has met it; not saved
}

// keyed is a map that is saved with one key for each entry.
type keyed[V any] struct {
	values map[string]V
	dirty  map[string]struct{}
}

func (k *keyed[V]) load(key string, v V) {
	if k.values == nil {
		k.values, k.dirty = map[string]V{}, map[string]struct{}{}
	}
	k.values[key] = v
}

func (k *keyed[V]) set(key string, v V) {
	k.load(key, v)
	k.dirty[key] = struct{}{}
}

func (k *keyed[V]) touch() {
	for key := range k.values {
		k.dirty[key] = struct{}{}
	}
}

func (k *keyed[V]) changes(kvs []storage.KV, prefix string, encode func(V) []byte) []storage.KV {
	for key := range k.dirty {
		kv := storage.KV{Key: prefix + key}
		if v, ok := k.values[key]; ok {
			kv.Value = encode(v)
		}
		kvs = append(kvs, kv)
	}
	return kvs
}

// restore loads a saved entry, and reports whether it is valid.
func (s *repeats) restore(key string, value []byte) bool {
	if source, ok := strings.CutPrefix(key, PrefixNewest); ok {
		at, seq, valid := bytes.Cut(bytes.Clone(value), []byte(" "))
		if valid {
			name := strings.Clone(source)
			s.newest.load(name, &originSource{name: name, newest: originOrder{slices.Clip(at), seq}})
		}
		return valid
	}
	r := varint.NewReader(value)
	found := &Repeats{Skipped: r.Uint(), Doubted: r.Int()}
	if r.Failed() {
		return false
	}
	s.exports.load(strings.Clone(key[len(PrefixRepeats):]), found)
	s.skipped += found.Skipped
	return true
}

func (s *repeats) changes(kvs []storage.KV) []storage.KV {
	kvs = s.newest.changes(kvs, PrefixNewest, func(o *originSource) []byte {
		return fmt.Appendf(nil, "%s %s", o.newest.time, o.newest.seq)
	})
	return s.exports.changes(kvs, PrefixRepeats, func(r *Repeats) []byte {
		return binary.AppendVarint(binary.AppendUvarint(nil, r.Skipped), r.Doubted)
	})
}

func (s *repeats) touch() {
	s.newest.touch()
	s.exports.touch()
}

func (s *repeats) saved() {
	clear(s.newest.dirty)
	clear(s.exports.dirty)
}

// drop forgets the export whose position has that key.
func (s *repeats) drop(key string) {
	if r := s.exports.values[key]; r != nil {
		s.skipped -= r.Skipped
		delete(s.exports.values, key)
		s.exports.dirty[key] = struct{}{}
	}
}

// RepeatsOf sums up the exports of a site. searched is false if the stream has checked none of its messages.
func (m *Machine) RepeatsOf(site string) (sum Repeats, searched bool) {
	for _, key := range m.senders.keys[site] {
		if r := m.repeats.exports.values[key]; r != nil {
			sum, searched = Repeats{sum.Skipped + r.Skipped, max(sum.Doubted, r.Doubted)}, true
		}
	}
	return sum, searched
}

// repeatFilter finds the repeats in one batch of a site. A nil filter finds none.
type repeatFilter struct {
	m       *Machine
	found   *Repeats
	now     int64
	horizon []byte // see maxLead; as originOrder.time
	ending  string // of the header blocks that have kept an edge's origin
	reads   int    // what the batch's searches may still read

	sources  []batchSource
	unlisted map[string]*originSource // the sources that [repeats] lacks

	// These describe the present message.
	source *batchSource
	head   int // the length of its header block through seqKey; 0 if that is unknown
	order  originOrder
	newest bool // it is the newest of its source
}

// batchSource is what a batch has learned about one stream of an edge.
type batchSource struct {
	of     *originSource
	newest originOrder // zero if it is unknown
	raised bool        // the batch has changed newest, which then aliases a message
	next   uint64      // follows the latest original that was found; 0 without one
}

func (s *batchSource) known() bool { return s.newest.time != nil }

// newRepeatFilter returns nil unless the batch has messages of a site's edges. pos may be nil.
func (m *Machine) newRepeatFilter(c *command.Ingest, key string, pos *command.Position) *repeatFilter {
	if c.Annotation.Site == "" || m.rules < RulesFifth {
		return nil
	}
	horizon := time.Unix(0, c.Arrival.Time).Add(maxLead).UTC().AppendFormat(make([]byte, 0, len(time.RFC3339)), time.RFC3339)
	f := &repeatFilter{
		m: m, found: m.repeats.exports.values[key], now: c.Arrival.Time, reads: maxSearchReads + readsPerMsg*len(c.Msgs),
		horizon: bytes.TrimSuffix(horizon, []byte("Z")),
		ending:  "\n" + command.HeaderSite + ": " + c.Annotation.Site + "\r\n\r\n",
		sources: make([]batchSource, 0, min(len(c.Msgs), 16)),
	}
	if f.found == nil {
		f.found = (&Repeats{})
		if pos != nil && pos.Msgs > 0 { // earlier rules have stored repeats too
			f.found.Doubted = f.now
		}
	}
	m.repeats.exports.set(key, f.found)
	return f
}

// skips reports whether the stream has msg already. Otherwise call stored, once it is.
func (f *repeatFilter) skips(msg *storage.Message) (bool, error) {
	if f == nil {
		return false, nil
	}
	nested := f.keepsHead(msg.Header) || f.readHead(msg.Header)
	f.newest = false
	if !nested || !f.order.read(msg.Header[f.head:]) {
		return false, nil
	}
	f.newest = f.order.compare(&f.source.newest) > 0 && bytes.Compare(f.order.time, f.horizon) <= 0
	if f.newest && f.source.known() {
		return false, nil
	}
	found, err := f.search(msg)
	if err != nil {
		return false, fmt.Errorf("searching for a repeat on %q: %w", msg.Subject, err)
	}
	if found {
		f.found.Skipped++
		f.m.repeats.skipped++
	} else if f.source.known() || f.m.mayHaveHad(msg.Subject) {
		f.found.Doubted = f.now
	}
	return found, nil
}

// next announces a message, with the result of [command.Annotator.Alike].
func (f *repeatFilter) next(alike int) {
	if f != nil && alike < f.head {
		f.head = 0
	}
}

// keepsHead reports whether source and head still hold. The annotation has appended the ending, except for its first byte.
func (f *repeatFilter) keepsHead(header []byte) bool {
	return f.head > 0 && header[len(header)-len(f.ending)] == '\n'
}

// readHead sets source and head. It returns false for a message of the site's own clients.
func (f *repeatFilter) readHead(header []byte) bool {
	f.head = 0
	if !hasPrefix(header[max(len(header)-len(f.ending), 0):], f.ending) {
		return false
	}
	origin := fromEdgeName(header)
	if f.source == nil || !hasPrefix(origin, f.source.of.name) {
		name, rest := cutSource(origin)
		if rest == nil {
			return false
		}
		f.source = f.sourceNamed(name)
	}
	rest := origin[len(f.source.of.name):]
	if hasPrefix(rest, seqKey) {
		f.head = len(header) - len(rest) + len(seqKey)
	}
	return f.head > 0
}

// sourceNamed returns the batch's entry for a source. It is valid until the next call.
func (f *repeatFilter) sourceNamed(name []byte) *batchSource {
	s := cmp.Or(f.m.repeats.newest.values[string(name)], f.unlisted[string(name)])
	if s == nil {
		if f.unlisted == nil {
			f.unlisted = map[string]*originSource{}
		}
		s = &originSource{name: string(name)}
		f.unlisted[s.name] = s
	}
	if s.slot >= len(f.sources) || f.sources[s.slot].of != s {
		s.slot = len(f.sources)
		f.sources = append(f.sources, batchSource{of: s, newest: s.newest})
	}
	return &f.sources[s.slot]
}

// stored records that the message of the last call of skips is in the stream now.
func (f *repeatFilter) stored() {
	if f != nil && f.newest {
		f.source.newest, f.source.raised = f.order, true
	}
}

// finish saves the newest origins of the batch.
func (f *repeatFilter) finish() {
	if f == nil {
		return
	}
	all := &f.m.repeats.newest
	for _, s := range f.sources {
		if listed := f.unlisted[s.of.name] == nil; s.raised && (listed || len(all.values) < maxSources) {
			s.of.newest.copyFrom(&s.newest)
			all.set(s.of.name, s.of)
		}
	}
}

// mayHaveHad reports false if the stream has certainly never had a message on the subject.
func (m *Machine) mayHaveHad(subject string) bool {
	_, has := m.store.Subject(subject)
	st := m.store.State()
	return has || st.Msgs < st.Last
}

// search reports whether it has found the original of msg.
func (f *repeatFilter) search(msg *storage.Message) (bool, error) {
	// Where the last message of a subject is its value, a repeat that is stored must be followed by all later ones.
	if cfg := &f.m.cfg; cfg.MaxMsgsPer > 0 || cfg.Bucket() != "" || cfg.AllowMsgCounter || rollsUp(msg.Header) {
		return false, nil
	}
	edge := f.source.of.name[:strings.IndexByte(f.source.of.name, '\n')+1]
	s := originalSearch{store: f.m.store, subject: storage.Named(msg.Subject), edge: edge, order: &f.order, reads: min(f.reads, maxSearchReads)}
	f.reads -= s.reads
	old, err := s.find(f.source.next)
	f.reads += s.reads
	// A replica is repaired from the others, and must not decide otherwise than they do.
	if _, damaged := storage.Damaged(err); errors.Is(err, errNoOriginal) || damaged && f.m.cfg.Replicas <= 1 {
		return false, nil
	} else if err != nil {
		return false, err
	}
	f.source.next = old.Seq + 1
	return sameContent(&old, msg), nil
}
