package memtable

import (
	"encoding/binary"
	"math"
	"strings"
)

// nameBuffer holds the names of a list of subjects in one contiguous buffer. Comparing suffixes
// there takes a tenth of the time of following each subject's pointer. The buffer is filled when a
// pattern needs it.
//
//	text  ........a.k1.a.k2.b.k1.
//	ends              ↑    ↑    ↑
type nameBuffer struct {
	text []byte
	ends []uint32
}

const (
	// minNameScan is the smallest number of subjects for which building a nameBuffer makes a
	// pattern search faster.
	minNameScan = 4096
	// nameEnd is the number of bytes at the end of a subject name that nameBuffer compares.
	nameEnd = 8
)

// extend appends the names of the subjects added to list. It returns false if the buffer is full.
func (n *nameBuffer) extend(list []*subj) bool {
	if len(n.text) == 0 {
		size := 0
		sample := list[len(list)-min(len(list), 64):]
		for _, s := range sample {
			size += len(s.name) + 1
		}
		n.text = append(make([]byte, 0, (len(list)+len(sample))*size/len(sample)+nameEnd), "........"...)
		n.ends = make([]uint32, 0, len(list)+len(list)/8)
	}
	for _, s := range list[len(n.ends):] {
		if uint64(len(n.text)+len(s.name)) > math.MaxUint32 {
			return false
		}
		n.text = append(n.text, s.name...)
		n.ends = append(n.ends, uint32(len(n.text)))
		n.text = append(n.text, '.') // put a dot between names, so that every token, even a name's first, follows a dot
	}
	return true
}

// ending calls fn with the index of every name in [from, to) that ends in token. It may report
// false positives.
func (n *nameBuffer) ending(token string, from, to int, fn func(i int)) {
	end := "." + token
	if len(end) > nameEnd {
		end = end[len(end)-nameEnd:]
	}
	var b [nameEnd]byte
	copy(b[nameEnd-len(end):], end)
	want := binary.LittleEndian.Uint64(b[:])
	mask := ^uint64(0) << (8 * (nameEnd - len(end)))
	for i, end := range n.ends[from:to] {
		if binary.LittleEndian.Uint64(n.text[end-nameEnd:])&mask == want {
			fn(from + i)
		}
	}
}

// lastToken returns the token that a pattern ends in, if it is literal.
func lastToken(pattern string) (token string, literal bool) {
	token = pattern[strings.LastIndexByte(pattern, '.')+1:]
	return token, token != "*" && token != ">"
}
