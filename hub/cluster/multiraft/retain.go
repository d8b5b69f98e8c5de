package multiraft

import (
	"errors"
	"slices"

	"petiole/storage/replication"
)

// maxRemovals is how many of a replica's archived files one pass removes. The log is not trimmed meanwhile.
const maxRemovals = 64

var (
	errArchiveRoom = errors.New("the disk has too little free space")
	errArchiveSize = errors.New("they are larger than the stream")
)

// smallState is the size below which a state is cheap to copy, so its entries are not archived.
func (h *Host) smallState() int64 { return h.o.Budget / 8 }

// runSize bounds the size ([weight]) of a run of several entries.
func (h *Host) runSize() int64 { return h.o.Budget / 32 }

// retention decides which of a replica's entries belong in the archive.
type retention struct {
	shared  uint64 // the highest index that all members were known to have; a new leader knows less
	dropped uint64 // the archive must have no entry up to this index
}

// useless reports whether a member lacks dropped entries, and so needs a snapshot anyway.
func (r retention) useless() bool { return r.shared < r.dropped }

func (r retention) keeps(f runFile) bool {
	return !r.useless() && f.last > r.shared && f.before >= r.dropped
}

const archiveEnds = "this node stops keeping the entries that another replica lacks; that replica may need a full copy"

func (g *Group) owner() owner { return owner{g.id, g.self} }

// retain archives the entries that the trimming pass r will drop although a member lacks them. It also
// removes obsolete files, and reports whether some of those are left. The caller holds h.trimming.
func (h *Host) retain(r round) (more bool, err error) {
	starved, kept := h.starved.Swap(false), map[owner]retention{}
	for _, g := range h.all() {
		if policy, ok := g.retain(r, starved); ok {
			kept[g.owner()] = policy
		}
	}
	for o, files := range h.archive.all() {
		policy, ok := kept[o]
		n := slices.IndexFunc(files, policy.keeps)
		if !ok || n < 0 {
			n = len(files)
		}
		if n > 0 {
			more, err = more || n > maxRemovals, errors.Join(err, h.archive.remove(o, min(n, maxRemovals)))
		}
	}
	return more && err == nil, err
}

// archiveFits reports whether the disk can spare the archive's space, and more bytes. The archive leaves as
// much free as it takes, plus a margin that keeps it from causing a warning of low space.
func (h *Host) archiveFits(more int64) bool {
	free, err := h.o.FS.Free(h.o.Dir)
	return !h.full() && (err != nil || free-more >= h.archive.size.Load()+more+8*h.o.Budget)
}

// retain archives the replica's expiring entries, or gives its archive up. It returns false if the replica
// keeps no file. It runs without the mutex.
func (g *Group) retain(r round, starved bool) (retention, bool) {
	files := g.h.archive.after(g.owner(), 0)
	runs := g.expiring(r, files)
	if len(files)+len(runs) == 0 {
		return retention{}, false
	}
	err := errArchiveRoom
	if !starved {
		err = g.archiveRuns(runs, sizeOf(files))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil && !g.retention.useless() {
		if len(files) > 0 || !errors.Is(err, errArchiveSize) {
			g.log.Warn(archiveEnds, "cause", err)
		}
		g.retention.dropped = max(g.retention.dropped, g.store.last())
	}
	return g.retention, g.lost == ""
}

// expiring takes the mutex, and returns the runs that must be added to files before the pass r.
func (g *Group) expiring(r round, files []runFile) (runs []store) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.retention.shared = max(g.retention.shared, g.everywhere)
	if g.raft == nil || len(g.others) == 0 || g.retention.useless() {
		return nil
	}
	from := max(g.retention.shared, g.store.before.index)
	if len(files) > 0 {
		from = max(from, files[len(files)-1].last)
	}
	for _, s := range g.store.span(from, g.appliable) {
		for (s.lsn < r.cut || s.stamp < r.stamp) && from < s.entry.GetIndex() {
			run := g.store.run(from, g.appliable, g.h.runSize())
			runs, from = append(runs, run), run.last()
		}
	}
	return runs
}

// archiveRuns adds runs to the replica's files, which have used bytes. It fails if a snapshot would be
// cheaper, or if the disk needs the space. It runs without the mutex.
func (g *Group) archiveRuns(runs []store, used int64) error {
	var more int64
	for i := range runs {
		more += runs[i].weight(0, runs[i].last())
	}
	if size, known := g.stateSize(); known && size < max(used, g.h.smallState()) {
		return errArchiveSize
	}
	if !g.h.archiveFits(more) {
		return errArchiveRoom
	}
	for i := range runs {
		if err := g.h.archive.add(g.owner(), &runs[i]); err != nil {
			return err
		}
	}
	return nil
}

// stateSize takes the mutex, and returns the size of a running machine's state.
func (g *Group) stateSize() (size int64, known bool) {
	g.mu.Lock()
	m, sized := g.machine.(replication.Sizer)
	known = g.raft != nil
	g.mu.Unlock()
	if sized && known {
		size = m.Size()
	}
	return size, known
}
