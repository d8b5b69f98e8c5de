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

// PrefixMarks starts the keys of the exports' [exportdata.SourceTail] lists. The rest is as for PrefixPos.
const PrefixMarks = "marks:"

// sourceTails holds the source marks of the exports that have any, by the keys of their positions. The
// source that was active last comes first.
type sourceTails struct {
	lists map[string][]exportdata.SourceTail
	dirty map[string]struct{}
}

func (s *sourceTails) set(key string, list []exportdata.SourceTail) {
	if s.lists == nil {
		s.lists, s.dirty = map[string][]exportdata.SourceTail{}, map[string]struct{}{}
	}
	s.lists[key], s.dirty[key] = list, struct{}{}
}

// note records a message of an export, if a source has copied it.
func (s *sourceTails) note(key string, uid [16]byte, in *command.IngestMsg) {
	if !bytes.Contains(in.Header, []byte(HeaderStreamSource)) { // faster than a walk through the lines
		return
	}
	value, _ := wire.HeaderValue(in.Header, HeaderStreamSource)
	source, msg, ok := exportdata.ParseSourced(value, in.Data)
	if !ok {
		return
	}
	list := s.lists[key]
	i := slices.IndexFunc(list, func(k exportdata.SourceTail) bool { return k.Source == source })
	if i < 0 {
		i = min(len(list), exportdata.MaxTails-1)
		list = append(list[:i], exportdata.SourceTail{UID: uid, Source: source})
	}
	k := list[i]
	k.Time = in.Time
	k.Latest = slices.DeleteFunc(k.Latest, func(m exportdata.Sourced) bool { return m.Seq >= msg.Seq }) // the origin has gone back
	k.Latest = append(slices.Delete(k.Latest, 0, max(0, len(k.Latest)-exportdata.TailLength+1)), msg)
	copy(list[1:], list[:i])
	list[0] = k
	s.set(key, list)
}

func (s *sourceTails) drop(key string) {
	if s.lists[key] != nil {
		delete(s.lists, key)
		s.dirty[key] = struct{}{}
	}
}

// restore loads a saved list, and reports whether it is valid.
func (s *sourceTails) restore(key string, value []byte) bool {
	r := varint.NewReader(value)
	version, list := r.Byte(), exportdata.ReadTails(&r)
	if r.Failed() || version != 1 {
		return false
	}
	key = strings.Clone(key[len(PrefixMarks):])
	s.set(key, list)
	delete(s.dirty, key)
	return true
}

func (s *sourceTails) changes(kvs []storage.KV) []storage.KV {
	for key := range s.dirty {
		kv := storage.KV{Key: PrefixMarks + key}
		if list := s.lists[key]; list != nil {
			kv.Value = exportdata.AppendTails([]byte{1}, list)
		}
		kvs = append(kvs, kv)
	}
	return kvs
}

func (s *sourceTails) touch() {
	for key := range s.lists {
		s.dirty[key] = struct{}{}
	}
}

// SourceTails returns a copy of an export's source marks.
func (m *Machine) SourceTails(edge string, uid [16]byte) []exportdata.SourceTail {
	list := slices.Clone(m.marks.lists[posKey(edge, uid)])
	for i := range list {
		list[i].Latest = slices.Clone(list[i].Latest)
	}
	return list
}
