package imports

import (
	"encoding/binary"
	"slices"
	"strconv"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

// A history that an import has left may return: the hub's stream is created empty and restored
// afterwards, or restored from an old backup and then from a newer one. So the import remembers how
// far its readers had come. See [api.FormerImport].

const (
	maxFormer = 4
	// maxFormerWaiting bounds the unfinished sequences that one history lists for all consumers. A
	// consumer with more would get its messages again from the first unfinished one.
	maxFormerWaiting = 8192
)

// formerAfter returns the histories that the successor of s has to remember, newest first.
func (s *Import) formerAfter(c Continuity, copies []localCopy) []api.FormerImport {
	cfg := s.replica.Config()
	list := slices.Clone(cfg.Import.Local.Former)
	for i := range list {
		list[i].Shared = 0
		if i < len(c.Former) {
			list[i].Shared = c.Former[i]
		}
	}
	st, pos := s.replica.Store.State(), s.replica.CopyPosition(cfg.Mirror)
	if pos.Through <= c.Shared {
		return list
	}
	f := api.FormerImport{
		Identity: s.replica.Identity(), Origin: pos.Origin, Epochs: command.AppendEpochs(nil, s.replica.OriginEpochs(cfg.Mirror)),
		First: st.First, FirstTime: st.FirstTime, Through: pos.Through, LastTime: st.LastTime, Shared: c.Shared,
		Consumers: map[string]api.ConsumerProgress{}, Sources: map[string]uint64{},
	}
	for _, other := range copies {
		if through := s.copiedThrough(other); through > c.Shared {
			f.Sources[other.id()] = through
		}
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	left := maxFormerWaiting
	for name, r := range s.replica.Consumers.All() {
		if p := r.Machine.Progress(left); processes(r.Machine.Config()) && p.Next > c.Shared+1 {
			f.Consumers[name], left = p, left-len(p.Waiting)
		}
	}
	if len(f.Consumers)+len(f.Sources) == 0 {
		return list
	}
	return slices.Insert(list[:min(len(list), maxFormer-1)], 0, f)
}

// forksAfter returns the forks of s, which replaces old and inherits identity. The hub's timestamps cannot
// show a fork to mirrors and sources, because its clock may have gone back.
func (s *Import) forksAfter(old *Import, c Continuity, identity string) (list []api.ImportFork) {
	if identity == "" {
		return nil
	}
	if cfg := old.replica.Config(); c.Same {
		list = cfg.Import.Local.Forks
		if old.replica.CopyPosition(cfg.Mirror).Through <= c.Shared {
			return list
		}
	}
	list = slices.Clip(list[max(len(list)+1-command.MaxRestores, 0):])
	return append(list, api.ImportFork{ID: int64(binary.BigEndian.Uint64(s.replica.UID[:]) >> 1), Shared: c.Shared})
}

// Lineage returns what s shows to mirrors and sources, and its own identity for [requests.Identify].
// Each fork counts as a restore.
func (s *Import) Lineage() (_ *command.Lineage, own string) {
	forks, own := s.replica.Config().Import.Local.Forks, s.replica.OwnIdentity()
	l := &command.Lineage{Identity: own}
	for _, f := range forks {
		l.Restores = append(l.Restores, command.Restore{Identity: own, Last: f.Shared, Time: f.ID})
		own = api.ShortHash(strconv.FormatInt(f.ID, 10))
	}
	return l, own
}

// returned returns the former histories of which a rebuilt import has more than of its predecessor's,
// which it has through shared. Each reaches further than the one before.
func returned(former []api.FormerImport, shared uint64) (list []api.FormerImport) {
	for _, f := range former {
		if f.Shared > shared {
			list, shared = append(list, f), f.Shared
		}
	}
	return list
}

// movedConsumer returns a copy of m for a rebuilt import. back is the result of returned.
func movedConsumer(m *consumer.Machine, shared uint64, back []api.FormerImport) *consumer.Machine {
	moved := m.Rewound(shared)
	for _, f := range back {
		moved.Resume(f.Consumers[m.Name()], shared, f.Shared)
		shared = f.Shared
	}
	return moved
}

// skipCopied moves the start of a source's consumer past the messages that the source has copied
// from a former history.
func (s *Import) skipCopied(other localCopy, cfg *api.ConsumerConfig) {
	for _, f := range s.replica.Config().Import.Local.Former {
		through := min(f.Sources[other.id()], f.Shared)
		if through > 0 && through >= cfg.OptStartSeq {
			cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = api.DeliverByStartSequence, through+1, nil
		}
	}
}

// AwaitedThrough returns how far this server's mirrors and sources have copied an earlier stream with
// the name of the new import s. They would take an import that has less for a restored one. It also covers the floors.
func (s *Import) AwaitedThrough() (through uint64) {
	for _, f := range s.replica.Config().Import.Local.Floors {
		through = max(through, f.Seq)
	}
	for _, c := range s.localCopies() {
		if pos := c.replica.CopyPosition(c.src); pos.Stop == 0 {
			through = max(through, pos.Through)
		}
	}
	return through
}

// adoptCopies lets the mirrors and sources of a removed import continue in the new import s. It gives
// s the identity that they know, if it has the newest message of one of them. Only that message proves
// the same history. The caller holds the consumers' lock.
func (s *Import) adoptCopies() error {
	var furthest command.CopyPosition
	for _, c := range s.localCopies() {
		pos := c.replica.CopyPosition(c.src)
		if pos.Stop != 0 || pos.Newest.Seq <= furthest.Newest.Seq {
			continue
		}
		if err := s.replica.View(func(store storage.Store, _ sync.Locker) error {
			if requests.HasCopied(store, pos.Newest) {
				furthest = pos
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return s.updateLocked(func(cfg *api.StreamConfig) { cfg.Import.Local.Identity = furthest.Origin })
}
