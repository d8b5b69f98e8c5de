package stream

import (
	"bytes"
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// PrefixMarks starts the keys of the exports' [exportdata.SourceMark] lists. The rest is as for PrefixPos.
const PrefixMarks = "marks:"

// marks holds the source marks of the exports that have any, by the keys of their positions. The
// source that was active last comes first.
type marks struct {
	lists map[string][]exportdata.SourceMark
	dirty map[string]struct{}
}

func (s *marks) set(key string, list []exportdata.SourceMark) {
	if s.lists == nil {
		s.lists, s.dirty = map[string][]exportdata.SourceMark{}, map[string]struct{}{}
	}
	s.lists[key], s.dirty[key] = list, struct{}{}
}

// note records a message of an export, if a source has copied it.
func (s *marks) note(key string, uid [16]byte, in *command.IngestMsg) {
	if !bytes.Contains(in.Header, []byte(HeaderStreamSource)) { // faster than a walk through the lines
		return
	}
	value, _ := wire.HeaderValue(in.Header, HeaderStreamSource)
	source, msg, ok := exportdata.ParseSourced(value, in.Data)
	if !ok {
		return
	}
	list := s.lists[key]
	i := slices.IndexFunc(list, func(k exportdata.SourceMark) bool { return k.Source == source })
	if i < 0 {
		i = min(len(list), exportdata.MaxMarks-1)
		list = append(list[:i], exportdata.SourceMark{UID: uid, Source: source})
	}
	k := list[i]
	k.Time = in.Time
	k.Latest = slices.DeleteFunc(k.Latest, func(m exportdata.Sourced) bool { return m.Seq >= msg.Seq }) // the origin has gone back
	k.Latest = append(slices.Delete(k.Latest, 0, max(0, len(k.Latest)-exportdata.MarkLength+1)), msg)
	copy(list[1:], list[:i])
	list[0] = k
	s.set(key, list)
}

func (s *marks) drop(key string) {
	if s.lists[key] != nil {
		delete(s.lists, key)
		s.dirty[key] = struct{}{}
	}
}

// restore loads a saved list, and reports whether it is valid.
func (s *marks) restore(key string, value []byte) bool {
	r := varint.NewReader(value)
	version, list := r.Byte(), exportdata.ReadMarks(&r)
	if r.Failed() || version != 1 {
		return false
	}
	key = strings.Clone(key[len(PrefixMarks):])
	s.set(key, list)
	delete(s.dirty, key)
	return true
}

func (s *marks) changes(kvs []storage.KV) []storage.KV {
	for key := range s.dirty {
		kv := storage.KV{Key: PrefixMarks + key}
		if list := s.lists[key]; list != nil {
			kv.Value = exportdata.AppendMarks([]byte{1}, list)
		}
		kvs = append(kvs, kv)
	}
	return kvs
}

func (s *marks) touch() {
	for key := range s.lists {
		s.dirty[key] = struct{}{}
	}
}

// SourceMarks returns a copy of an export's source marks.
func (m *Machine) SourceMarks(edge string, uid [16]byte) []exportdata.SourceMark {
	list := slices.Clone(m.marks.lists[posKey(edge, uid)])
	for i := range list {
		list[i].Latest = slices.Clone(list[i].Latest)
	}
	return list
}
