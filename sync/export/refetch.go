package export

import (
	"slices"
	"strings"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
	"petiole/sync/frame"
)

// A restored edge normally has new messages under the sequences that it had used after its backup.
// A copy of a remote stream is different: it fetches the same messages again, and the hub already
// has them. So such an export waits until its stream has reached the hub's position, and then
// compares the hub's latest batches with it.

// Refetcher is a stream whose messages all come from one stream that outlives a restore of the edge.
type Refetcher struct {
	streams []*jetstream.Stream // the stream, and the local copies through which it reads
}

// RefetcherOf reports whether src copies one stream in another domain, or one import. It may do so
// through other local copies. With several inputs, the messages would not return under the same
// sequences.
func RefetcherOf(sources Sources, account string, src Source) (r Refetcher, _ bool) {
	for {
		st, ok := src.(*jetstream.Stream)
		if !ok || slices.Contains(r.streams, st) {
			return Refetcher{}, false
		}
		r.streams = append(r.streams, st)
		if IsImport(st) {
			return r, true
		}
		cfg := st.Config()
		origins := cfg.Origins()
		if len(origins) != 1 || len(cfg.Subjects) > 0 {
			return Refetcher{}, false
		}
		if ext := origins[0].External; ext != nil {
			return r, strings.HasPrefix(ext.APIPrefix, "$JS.")
		}
		if src, ok = localOrigin(sources, account, origins[0].Name); !ok {
			return Refetcher{}, false
		}
	}
}

// localOrigin returns the local stream that a mirror or a source names. A backup may have an import that
// is still hidden.
func localOrigin(sources Sources, account, name string) (Source, bool) {
	src, ok := sources.Stream(account, name)
	if im, imports := sources.(importer); !ok && imports {
		return im.hiddenImport(account, name)
	}
	return src, ok
}

// importer is implemented by Sources that have imports.
type importer interface {
	hiddenImport(account, name string) (Source, bool)
}

// Lags reports whether the origin is known to have messages that the stream still lacks.
func (r Refetcher) Lags() bool {
	return slices.ContainsFunc(r.streams, func(st *jetstream.Stream) bool { return Lags(st) })
}

// Lags reports whether src is a mirror or has sources, and is known to lack messages of an origin.
func Lags(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && slices.ContainsFunc(st.Copies(), func(c jetstream.CopyStatus) bool { return c.Lag > 0 })
}

// AdoptRefetched compares the hub's latest batches after the sequence agreed with the stream. If
// they are the same, it records the hub's incarnation as one of this store, so that [Resume]
// continues after it. The origin only ever loses earlier messages, so equal batches also show that
// the stream has nothing before them that the hub was not sent.
func AdoptRefetched(st *State, src Source, hub frame.Position, agreed uint64) (adopted bool, err error) {
	if adopted, err = refetched(st, src, hub, agreed); !adopted || err != nil {
		return false, err
	}
	return true, src.NoteRuns(Run{Incarnation: hub.Incarnation, Acked: hub.Through, Last: hub.Through})
}

// refetched reports whether the stream has the hub's latest batches after the sequence agreed.
func refetched(st *State, src Source, hub frame.Position, agreed uint64) (same bool, err error) {
	have, points := src.DurableState(), hubPoints(st, hub, false)
	if have.Last < hub.Through {
		return false, nil
	}
	for i := len(points) - 1; i > 0 && points[i].Through > agreed; i-- {
		chain, msgs, err := rechain(src, have.First, points[i-1], points[i].Through, points[i].Chain.Hash())
		if _, damaged := storage.Damaged(err); err != nil && !damaged {
			return false, err
		}
		if chain != points[i].Chain {
			if points[i-1].Through+1 >= refetchedFrom(src, have.First, agreed) {
				return false, nil
			}
			break // limits or a purge have removed the beginning of this batch
		}
		same = same || msgs > 0
	}
	return same, nil
}

// refetchedFrom returns where the stream's messages begin, or begin again: a restored mirror has a gap
// after the sequence agreed if its origin has dropped those messages. first is the stream's first sequence.
func refetchedFrom(src Source, first, agreed uint64) uint64 {
	_ = src.Range(agreed+1, func(m storage.Message) bool { // what cannot be read proves no gap
		if m.Seq > agreed+1 {
			first = m.Seq
		}
		return false
	})
	return first
}

// rechain continues the hash chain over one batch as a cursor would, with gaps for the sequences
// that have no message. first is the stream's first sequence.
func rechain(src Source, first uint64, from exportdata.ChainPoint, through uint64, h exportdata.Hash) (chain exportdata.Chain, msgs int, err error) {
	links := exportdata.Chainer{Hash: h}
	at, chain := from.Through, from.Chain
	gap := func(last uint64, reason exportdata.GapReason) {
		if last > at {
			chain, at = links.Gap(chain, exportdata.Gap{First: at + 1, Last: last, Reason: reason}), last
		}
	}
	gap(min(through, max(first, 1)-1), exportdata.GapRemoved)
	err = src.Range(at+1, func(m storage.Message) bool {
		if m.Seq > through {
			return false
		}
		gap(m.Seq-1, exportdata.GapDeleted)
		chain, at = links.Msg(chain, m.Seq, m.Subject, m.Header, m.Data), m.Seq
		msgs++
		return true
	})
	gap(through, exportdata.GapDeleted)
	return chain, msgs, err
}
