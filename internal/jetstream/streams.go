package jetstream

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
)

// streamSet finds streams by name. The applier adds and removes local streams. A replicated stream
// adds and removes itself.
type streamSet struct {
	offline  *repair.Offline
	restores atomic.Uint64 // counts the streams that were added without the admin's check for overlapping subjects: repaired streams and replicas

	mu     sync.RWMutex // guards online, and makes the method restore atomic
	online map[accounts.StreamID]*Stream
	// reserved holds the names of the replicated streams. Such a stream exists, and its name is
	// taken, even while it is not online.
	reserved map[accounts.StreamID]bool
	// shared is set once the method snapshot has returned the online map to a caller. The next
	// change must then copy the map first.
	shared atomic.Bool
}

func newStreamSet(offline *repair.Offline) *streamSet {
	return &streamSet{offline: offline, online: map[accounts.StreamID]*Stream{}, reserved: map[accounts.StreamID]bool{}}
}

// all returns the online streams. The map never changes, and must not be changed.
func (set *streamSet) all() map[accounts.StreamID]*Stream {
	online, _ := set.snapshot()
	return online
}

// len returns the number of online streams.
func (set *streamSet) len() int {
	set.mu.RLock()
	defer set.mu.RUnlock()
	return len(set.online)
}

// get returns an online stream, or nil.
func (set *streamSet) get(id accounts.StreamID) *Stream {
	set.mu.RLock()
	defer set.mu.RUnlock()
	return set.online[id]
}

func (set *streamSet) find(account, name string) (*Stream, bool) {
	s := set.get(accounts.StreamID{Account: account, Name: name})
	return s, s != nil
}

// lookup returns an online stream, the error for an offline stream, or neither. Unlike find, it
// cannot miss a stream that is just coming back online.
func (set *streamSet) lookup(id accounts.StreamID) (*Stream, *api.Error) {
	set.mu.RLock()
	s, d := set.online[id], set.offline.Find(id)
	absent := s == nil && set.reserved[id]
	set.mu.RUnlock()
	if absent {
		return nil, api.ErrClusterNotAvail
	}
	if d != nil {
		return nil, d.Refusal()
	}
	return s, nil
}

// serving returns a stream with its service, or the reason why it has none.
func (set *streamSet) serving(account, name string) (*Stream, *service.Service, error) {
	s, ok := set.find(account, name)
	if !ok {
		var offline *api.Error
		s, offline = set.lookup(accounts.StreamID{Account: account, Name: name})
		if s == nil {
			return nil, nil, cmp.Or(offline, api.ErrStreamNotFound)
		}
	}
	svc := s.serving()
	if svc == nil {
		return nil, nil, api.ErrClusterNotAvail
	}
	return s, svc, nil
}

// of returns an account's streams, sorted by name. It omits the streams that are hidden from
// clients.
func (set *streamSet) of(a *tenant.Account) []*Stream {
	var list []*Stream
	for _, s := range set.all() {
		if s.acc == a && !s.Hidden() {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(x, y *Stream) int { return strings.Compare(x.Name(), y.Name()) })
	return list
}

// configs yields the configuration of each stream, online or offline, for which keep reports true.
func (set *streamSet) configs(keep func(accounts.StreamID) bool) iter.Seq[*api.StreamConfig] {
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

// count adds the account's numbers of streams and consumers, and its reserved storage, to info. If
// a is nil, it counts all accounts.
func (set *streamSet) count(info *api.AccountInfo, a *tenant.Account) *api.AccountInfo {
	for _, s := range set.all() {
		if a != nil && s.acc != a || s.Hidden() {
			continue
		}
		info.CountStream(s.replica.Config(), s.NumConsumers())
	}
	return info
}

// offlineError returns the error for requests to an offline stream, or nil if the stream is not
// offline.
func (set *streamSet) offlineError(id accounts.StreamID) *api.Error {
	if d := set.offline.Find(id); d != nil {
		return d.Refusal()
	}
	return nil
}

// snapshot returns the online and the offline streams. A stream that is just going offline or
// coming back online is in at least one of the two maps.
func (set *streamSet) snapshot() (map[accounts.StreamID]*Stream, map[accounts.StreamID]*repair.Stream) {
	set.mu.RLock()
	defer set.mu.RUnlock()
	set.shared.Store(true)
	return set.online, set.offline.All()
}

// subjects yields the subjects of all streams, online and offline.
func (set *streamSet) subjects(yield func(accounts.StreamID, subject.Set) bool) {
	online, offline := set.snapshot()
	for id, s := range online {
		if !yield(id, s.replica.Config().Intake()) {
			return
		}
	}
	for id, d := range offline {
		if !yield(id, d.Record.Config.Intake()) {
			return
		}
	}
}

// change calls fn, which may change the online map.
func (set *streamSet) change(fn func()) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.shared.Swap(false) {
		set.online = maps.Clone(set.online)
	}
	fn()
}

func (set *streamSet) add(list ...*Stream) {
	set.change(func() {
		for _, s := range list {
			set.online[s.replica.ID] = s
		}
	})
}

func (set *streamSet) remove(s *Stream) {
	set.change(func() {
		if set.online[s.replica.ID] == s { // a newly built import may have replaced s under the same name, and must stay
			delete(set.online, s.replica.ID)
		}
	})
}

// restore replaces an offline stream with its rebuilt one.
func (set *streamSet) restore(d *repair.Stream, s *Stream) {
	set.change(func() {
		set.restores.Add(1)
		set.offline.Remove(d)
		set.online[s.replica.ID] = s
	})
}

// reserve reserves or frees the name of a replicated stream.
func (set *streamSet) reserve(id accounts.StreamID, on bool) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.restores.Add(1)
	delete(set.reserved, id)
	if on {
		set.reserved[id] = true
	}
}
