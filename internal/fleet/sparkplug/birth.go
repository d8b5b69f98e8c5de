package sparkplug

import (
	"bytes"
	"encoding/binary"
	"slices"

	"petiole/internal/base/varint"
)

// Birth has the definitions of one source's metrics. It does not change. The zero value defines nothing.
type Birth struct {
	metrics []definition                 // in the order of their names
	aliases [ofMember + 1]map[uint64]int // indexes into metrics, by scope; -1 if several have the alias
	session session
	size    int // bounds the stored metrics
}

type definition struct {
	name     []byte // with those of the templates around it
	alias    alias
	dataType dataType
}

// alias stands for a name. The members of templates have a scope of their own, so that a library which numbers
// them within each template cannot hide other metrics.
type alias struct {
	scope  byte // stored
	number uint64
}

const ofMetric, ofMember byte = 1, 2 // 0: no alias

// session is a node's metric bdSeq plus 1, or 0 if there is none. It ties a death to its birth.
type session uint64

const sessionMetric = "bdSeq"

// Define reads the definitions of a birth, and retains none of its memory. [Birth.Read] gives its values.
func Define(payload []byte) (*Birth, error) {
	var d decoder
	d.header(payload)
	b := &Birth{}
	b.define(&d, payload, nil, 0)
	if d.err != nil {
		return nil, d.err
	}
	b.index()
	b.session = b.sessionOf(payload)
	return b, nil
}

func (b *Birth) define(d *decoder, metrics, parent []byte, depth int) {
	d.eachMetric(metrics, func(m metric) {
		if len(m.name) == 0 {
			return
		}
		def := describe(&m, parent)
		b.metrics = append(b.metrics, def)
		if def.dataType == typeTemplate && m.value.key == metricTemplate && depth < MaxDepth {
			b.define(d, m.value.bytes, def.name, depth+1)
		}
	})
}

// describe returns what a metric with a name says about itself. parent names the template around it, or is nil.
func describe(m *metric, parent []byte) definition {
	def := definition{name: fullName(parent, m.name), dataType: m.dataType}
	if m.hasAlias && parent == nil {
		def.alias = alias{ofMetric, m.alias}
	} else if m.hasAlias {
		def.alias = alias{ofMember, m.alias}
	}
	if m.transient || string(def.name) == sessionMetric ||
		bytes.HasPrefix(def.name, []byte("Node Control/")) || bytes.HasPrefix(def.name, []byte("Device Control/")) {
		def.dataType = typeIgnored
	}
	return def
}

// fullName returns a new slice. It cuts a name that is too long, which then still is.
func fullName(parent, name []byte) []byte {
	var slash []byte
	if parent != nil {
		slash = []byte("/")
	}
	return slices.Concat(parent, slash, name[:min(len(name), max(0, MaxName+1-len(parent)))])
}

func (b *Birth) index() {
	slices.SortStableFunc(b.metrics, func(x, y definition) int { return bytes.Compare(x.name, y.name) })
	b.aliases[ofMetric], b.aliases[ofMember] = map[uint64]int{}, map[uint64]int{}
	for i, def := range b.metrics {
		b.size += len(def.name) + binary.MaxVarintLen16 + 2 + binary.MaxVarintLen64
		if def.alias.scope != ofMetric && def.alias.scope != ofMember {
			continue
		}
		aliases := b.aliases[def.alias.scope]
		if other, taken := aliases[def.alias.number]; taken && (other < 0 || !bytes.Equal(b.metrics[other].name, def.name)) {
			i = -1
		}
		aliases[def.alias.number] = i
	}
}

// from returns the definitions whose names do not come before name.
func (b *Birth) from(name []byte) (rest []definition, found bool) {
	i, found := slices.BinarySearchFunc(b.metrics, name, func(def definition, name []byte) int { return bytes.Compare(def.name, name) })
	return b.metrics[i:], found
}

// IndexOf returns the index of the metric with a name, or -1.
func (b *Birth) IndexOf(name []byte) int {
	if rest, found := b.from(name); found {
		return len(b.metrics) - len(rest)
	}
	return -1
}

// Name returns the name of the metric at an index.
func (b *Birth) Name(index int) []byte { return b.metrics[index].name }

// find returns a metric's definition and its index. If the birth lacks it, it returns what the metric says about
// itself, and -1.
func (b *Birth) find(m *metric, parent []byte) (def definition, index int) {
	if len(m.name) > 0 {
		def = describe(m, parent)
		index = b.IndexOf(def.name)
		if index >= 0 {
			def = b.metrics[index]
		}
		return def, index
	}
	i, found := b.aliases[ofMetric][m.alias]
	if !found || parent != nil {
		i, found = b.aliases[ofMember][m.alias]
	}
	if !m.hasAlias || !found || i < 0 {
		return def, -1
	}
	return b.metrics[i], i
}

func (b *Birth) sessionOf(payload []byte) (s session) {
	new(decoder).eachMetric(payload, func(m metric) {
		if def, _ := b.find(&m, nil); string(def.name) == sessionMetric {
			s = session(m.value.number + 1)
		}
	})
	return s
}

// Session returns the birth's bdSeq plus 1, or 0 if it has none.
func (b *Birth) Session() int64 { return int64(b.session) }

// SessionOf is [Birth.Session] for a death of the node.
func (b *Birth) SessionOf(death []byte) int64 { return int64(b.sessionOf(death)) }

// Dropped returns the source's tags that the birth next does not define, without values and times.
func (b *Birth) Dropped(next *Birth) (tags []Tag) {
	for _, def := range b.metrics {
		if j := next.IndexOf(def.name); def.dataType.isScalar() && (j < 0 || !next.metrics[j].dataType.isScalar()) {
			tags = append(tags, Tag{Name: def.name, Index: b.IndexOf(def.name)})
		}
	}
	return tags
}

// Metrics returns the number of definitions.
func (b *Birth) Metrics() int { return len(b.metrics) }

// MaxEncoded bounds the bytes that [Birth.Encode] appends.
func (b *Birth) MaxEncoded() int { return 2*binary.MaxVarintLen64 + b.size }

// Encode appends the stored form.
func (b *Birth) Encode(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(b.session)), uint64(len(b.metrics)))
	for _, def := range b.metrics {
		dst = append(binary.AppendUvarint(dst, uint64(len(def.name))), def.name...)
		dst = binary.AppendUvarint(append(dst, byte(def.dataType), def.alias.scope), def.alias.number)
	}
	return dst
}

// DecodeBirth reads the stored form, and retains its memory. The caller must check whether in has failed.
func DecodeBirth(in *varint.Reader) *Birth {
	b := &Birth{session: session(in.Uint())}
	n := in.Uint()
	if n > MaxMetrics {
		in.Fail()
	}
	for ; n > 0 && !in.Failed(); n-- {
		b.metrics = append(b.metrics, definition{name: in.Bytes(), dataType: dataType(in.Byte()), alias: alias{in.Byte(), in.Uint()}})
	}
	b.index()
	return b
}
