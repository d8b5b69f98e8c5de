package jetstream

import (
	"encoding/hex"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
)

// subjectIndex keeps two streams of an account from taking the same subject. The index holds all
// subjects that streams use, and also some that they no longer use. So a subject that matches
// nothing in the index is free, and only one that matches must be compared with every stream. The
// admin's lock guards the index.
type subjectIndex struct {
	index    subject.Filters[struct{}] // nil until first use
	limit    int                       // the size at which the index is rebuilt
	restores uint64                    // the value of streamSet.restores when the index was built
}

// indexKey returns a subject as the index stores it: prefixed by the account's name, which is
// hex-encoded so that it forms one token.
func indexKey(account, subj string) string { return hex.EncodeToString([]byte(account)) + "." + subj }

// claim reports whether the stream may take the subjects. If so, it adds them to the index.
func (c *subjectIndex) claim(set *streamSet, id accounts.StreamID, wanted subject.Set) bool {
	// Also rebuild the index after a repair, which may have restored a stream's earlier subjects.
	if restores := set.restores.Load(); c.index == nil || c.index.Len() > c.limit || restores != c.restores {
		c.index, c.restores = new(subject.Index[struct{}]), restores
		for other, taken := range set.subjects {
			c.add(other.Account, taken.Subjects)
		}
		c.limit = 2 * c.index.Len()
	}
	if slices.ContainsFunc(wanted.Subjects, func(s string) bool { return c.index.Overlaps(indexKey(id.Account, s)) }) {
		for other, taken := range set.subjects {
			if other.Account == id.Account && other != id && taken.Overlaps(wanted) {
				return false
			}
		}
	}
	c.add(id.Account, wanted.Subjects)
	return true
}

func (c *subjectIndex) add(account string, subjects []string) {
	for _, s := range subjects {
		_ = c.index.Insert(indexKey(account, s), "", struct{}{}) // cannot fail: the subjects of streams are valid
	}
}
