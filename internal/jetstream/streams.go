package jetstream

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
)

// streamSet finds streams by name. A hit takes no lock. Only the applier changes the set.
type streamSet struct {
	online   atomic.Pointer[map[catalog.ID]*Stream] // replaced, never changed
	offline  *repair.Offline
	moveMu   sync.Mutex    // makes restore atomic for snapshot
	restores atomic.Uint64 // counts the calls of restore
}

func newStreamSet(offline *repair.Offline) *streamSet {
	set := &streamSet{offline: offline}
	set.online.Store(&map[catalog.ID]*Stream{})
	return set
}

// all returns the online streams. The map must not be changed.
func (set *streamSet) all() map[catalog.ID]*Stream { return *set.online.Load() }

func (set *streamSet) find(account, name string) (*Stream, bool) {
	s, ok := set.all()[catalog.ID{Account: account, Name: name}]
	return s, ok
}

// lookup returns a stream, or its refusal if it is offline, or neither. Unlike find, it cannot miss
// a stream that is coming back.
func (set *streamSet) lookup(id catalog.ID) (*Stream, *api.Error) {
	online, offline := set.snapshot()
	if d := offline[id]; d != nil {
		return nil, d.Refusal()
	}
	return online[id], nil
}

// serving returns a stream with its service, or the reason why it has none.
func (set *streamSet) serving(account, name string) (*Stream, *service.Service, error) {
	s, ok := set.find(account, name)
	if !ok {
		var offline *api.Error
		if s, offline = set.lookup(catalog.ID{Account: account, Name: name}); s == nil {
			return nil, nil, cmp.Or(offline, api.ErrStreamNotFound)
		}
	}
	svc := s.serving()
	if svc == nil {
		return nil, nil, api.ErrClusterNotAvail
	}
	return s, svc, nil
}

// of returns an account's streams, sorted by name.
func (set *streamSet) of(a *tenant.Account) []*Stream {
	var list []*Stream
	for _, s := range set.all() {
		if s.acc == a {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(x, y *Stream) int { return strings.Compare(x.Name(), y.Name()) })
	return list
}

// configs yields the configurations of the streams that keep selects, online and offline.
func (set *streamSet) configs(keep func(catalog.ID) bool) iter.Seq[*api.StreamConfig] {
	return func(yield func(*api.StreamConfig) bool) {
		online, offline := set.snapshot()
		for id, s := range online {
			if keep(id) && !yield(s.replica.Config()) {
				return
			}
		}
		for id, d := range offline {
			if online[id] == nil && keep(id) && !yield(&d.Record.Config) {
				return
			}
		}
	}
}

// count adds the streams, consumers and reservations of an account to info. Nil means all accounts.
func (set *streamSet) count(info *api.AccountInfo, a *tenant.Account) *api.AccountInfo {
	for _, s := range set.all() {
		if a != nil && s.acc != a {
			continue
		}
		info.Streams++
		info.Consumers += s.NumConsumers()
		if reserved := uint64(max(s.replica.Config().MaxBytes, 0)); s.replica.Memory {
			info.ReservedMemory += reserved
		} else {
			info.ReservedStore += reserved
		}
	}
	return info
}

// offlineError returns the answer to requests for an offline stream, or nil if it is not offline.
func (set *streamSet) offlineError(id catalog.ID) *api.Error {
	if d := set.offline.Find(id); d != nil {
		return d.Refusal()
	}
	return nil
}

// snapshot returns the online and offline streams. A stream that is moving is in at least one map.
func (set *streamSet) snapshot() (map[catalog.ID]*Stream, map[catalog.ID]*repair.Stream) {
	set.moveMu.Lock()
	defer set.moveMu.Unlock()
	return set.all(), set.offline.All()
}

// subjects yields the subjects of all streams, online and offline.
func (set *streamSet) subjects(yield func(catalog.ID, []string) bool) {
	online, offline := set.snapshot()
	for id, s := range online {
		if !yield(id, s.replica.Config().Subjects) {
			return
		}
	}
	for id, d := range offline {
		if !yield(id, d.Record.Config.Subjects) {
			return
		}
	}
}

func (set *streamSet) add(list ...*Stream) {
	m := maps.Clone(set.all())
	for _, s := range list {
		m[s.replica.ID] = s
	}
	set.online.Store(&m)
}

func (set *streamSet) remove(s *Stream) {
	m := maps.Clone(set.all())
	delete(m, s.replica.ID)
	set.online.Store(&m)
}

// restore replaces an offline stream with its rebuilt one.
func (set *streamSet) restore(d *repair.Stream, s *Stream) {
	set.moveMu.Lock()
	defer set.moveMu.Unlock()
	set.restores.Add(1)
	set.offline.Remove(d)
	set.add(s)
}
