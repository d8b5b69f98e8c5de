package site

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"sync"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage"
	"petiole/sync/export"
)

const (
	runEpochs = 8   // how many of the stream's latest epochs a run records
	maxRuns   = 256 // for each stream; a restored head office asks about an old one
)

// exportedReplica is the link leader's replica of a stream, up to the end of the epoch in which it was opened. The epochs of a run
// thus say which messages it can have sent, whatever happens to the stream later.
type exportedReplica struct {
	*jetstream.Stream
	term   *term
	epochs history.List
	opened uint64
	ended  sync.Once

	mu      lifecycle.Lock
	running map[uint64]export.Run // this source's runs, by incarnation
}

var _ export.Tallier = (*exportedReplica)(nil)

func newSource(t *term, st *jetstream.Stream) *exportedReplica {
	opened := st.DurableState().Last
	return &exportedReplica{Stream: st, term: t, opened: opened, epochs: st.AppliedEpochs(), running: map[uint64]export.Run{}}
}

// laterEpochs returns the stream's epochs, and reports whether the source's has ended. The link then hears of that.
func (s *exportedReplica) laterEpochs() (now history.List, ended bool) {
	now = s.AppliedEpochs()
	ended = !slices.Equal(latest(now, 1), latest(s.epochs, 1))
	if ended {
		s.ended.Do(func() { go s.term.server.Engine.ReviewStreams() })
	}
	return now, ended
}

func latest(l history.List, n int) history.List { return l[max(len(l)-n, 0):] }

// endOf returns how far a stream that has the epochs now, and ends at last, shares the history with the epochs then.
func endOf(then, now history.List, last uint64) uint64 {
	switch {
	case len(then) > 0:
		return history.Shared(then.Through(math.MaxUint64), now, last).Through
	case len(now) > 0: // the stream was new, or older than epochs
		return min(now[0].Last, last)
	}
	return last
}

func (s *exportedReplica) DurableState() storage.State {
	st := s.Stream.DurableState() // first, because an epoch precedes its messages
	if now, ended := s.laterEpochs(); ended {
		st.Last = endOf(s.epochs, now, st.Last)
		st.First = min(st.First, st.Last+1)
	}
	return st
}

func (s *exportedReplica) Opened() uint64 { return s.opened }

func (s *exportedReplica) Epochs() (history.List, error) { return s.epochs, nil }

func (s *exportedReplica) Confirm(h *export.Hold) error { return s.Hold(h) }

func (s *exportedReplica) Hold(h *export.Hold) error {
	return s.term.hold(holdRequest{keyOf(s.Account(), s.Name()), s.UID(), *h})
}

// savedRun is a run in the meta state. Its end follows from the stream's present epochs, so it is right even if
// a recovered stream is older than the meta state.
type savedRun struct {
	Incarnation uint64 `json:"incarnation"`
	Acked       uint64 `json:"acked"`
	Limit       uint64 `json:"limit"` // [export.Running], unless the run has ended itself
	Epochs      []byte `json:"epochs"`
}

func (s *exportedReplica) savedRuns() (key string, list []savedRun) {
	key = runsPrefix + exportdata.UID(s.UID()).String()
	value, _ := s.term.node.Cluster.Value(key)
	_ = json.Unmarshal(value, &list) // there are none at first
	return key, list
}

func (s *exportedReplica) Runs() (runs []export.Run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, list := s.savedRuns()
	last, now := s.Stream.DurableState().Last, s.AppliedEpochs()
	for _, saved := range list {
		run, own := s.running[saved.Incarnation]
		if !own {
			end := min(endOf(history.DecodeList(saved.Epochs), now, last), saved.Limit)
			run = export.Run{Incarnation: saved.Incarnation, Acked: min(saved.Acked, end), Last: end}
		}
		runs = append(runs, run)
	}
	return runs
}

func (s *exportedReplica) NoteRuns(runs ...export.Run) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	key, list := s.savedRuns()
	running := maps.Clone(s.running)
	for _, run := range runs {
		saved := savedRun{run.Incarnation, run.Acked, run.Last, command.AppendEpochs(nil, latest(s.epochs, runEpochs))}
		i := slices.IndexFunc(list, func(r savedRun) bool { return r.Incarnation == run.Incarnation })
		if _, own := running[run.Incarnation]; own || i < 0 {
			running[run.Incarnation] = run
		} else {
			saved.Limit, saved.Epochs = list[i].Limit, list[i].Epochs
		}
		if i >= 0 {
			list = slices.Delete(list, i, i+1)
		}
		list = append(list, saved)
	}
	value, _ := json.Marshal(list[max(len(list)-maxRuns, 0):]) // numbers and bytes always encode
	if err := s.term.claim.put(meta.Change{Key: key, Value: value}); err != nil {
		return err
	}
	s.running = running
	return nil
}
