package reduce

import "hash/maphash"

// maxFormer bounds the former labels. One is enough to show the mistake.
const maxFormer = 1000

// hashSeed serves hashes that are neither stored nor shown.
var hashSeed = maphash.MakeSeed()

// label is the hash of a tag's publisher in OPC UA, or of its unit in SenML. It is 0 if the tag has none.
type label uint64

func labelOf(value []byte) label {
	if isNull(value) {
		return 0
	}
	return label(maphash.Bytes(hashSeed, unquote(value)))
}

// mixtures notices tags that share a subject and a name, but differ in their labels. A rule would mix their values.
type mixtures struct {
	present map[uint64]label // by the hash of subject and name
	former  map[labelled]bool
}

type labelled struct {
	tag   uint64
	label label
}

func newMixtures() mixtures { return mixtures{map[uint64]label{}, map[labelled]bool{}} }

// takeTurns reports whether a tag's label returns after another. A new label may come from a replaced device.
func (m mixtures) takeTurns(subj string, tags []tag) (returned bool) {
	ofSubject := 3 * maphash.String(hashSeed, subj) // subject and name must not commute
	for i := range tags {
		t := &tags[i]
		if t.label == 0 {
			continue
		}
		key := ofSubject + maphash.Bytes(hashSeed, t.name)
		last, watched := m.present[key]
		if last == t.label || !watched && len(m.present) == MaxKeys {
			continue
		}
		m.present[key] = t.label
		returned = returned || m.former[labelled{key, t.label}]
		if watched && len(m.former) < maxFormer {
			m.former[labelled{key, last}] = true
		}
	}
	return returned
}
