package vfs

import (
	"path/filepath"
	"slices"
	"sync"
)

// Change is a kind of change to a store's databases that a [Watcher] must know in advance.
type Change int

// The kinds of change.
const (
	// Commit overwrites the meta pages and free pages of the database in the path's directory. The
	// path's last element may be a temporary name that the database had when it was opened.
	Commit Change = iota
	// Unlink removes or replaces the file at the path.
	Unlink
	// Rewrite overwrites a small file in place.
	Rewrite
)

// Watcher is told of changes before they happen. Package image has the only implementation.
type Watcher interface {
	Before(c Change, path string)
}

// watch covers the whole process, because the code that writes files does not know their store. Its
// mutex is never held during a wait for the disk, so one store cannot delay another.
var watch struct {
	sync.Mutex
	running  []string // the path of each change
	pauses   []*pause
	watchers []*watcher // replaced, and never changed in place
}

// tree is a directory with all that is below it.
type tree string

func (t tree) has(path string) bool {
	rel, err := filepath.Rel(string(t), path)
	return err == nil && filepath.IsLocal(rel)
}

type watcher struct {
	Watcher
	tree
}

// pause makes new changes in a tree wait.
type pause struct {
	tree
	ended sync.Cond // signals the end of a change in the tree, or of the pause
}

// BeginChange tells the watchers of a change. The caller must call EndChange when the change is
// over, and must wait for nothing but the disk in between.
func BeginChange(c Change, path string) {
	watch.Lock()
	awaitPauses(path)
	watch.running = append(watch.running, path)
	watchers := watch.watchers
	watch.Unlock()
	for _, w := range watchers {
		if w.has(path) {
			w.Before(c, path)
		}
	}
}

// EndChange ends what BeginChange began for the same path.
func EndChange(path string) {
	watch.Lock()
	defer watch.Unlock()
	watch.running = without(watch.running, path)
	for _, p := range watch.pauses {
		if p.has(path) {
			p.ended.Broadcast()
		}
	}
}

// Watch calls begin while no change is running below dir. If begin succeeds, w is told of all later
// changes there until unwatch returns.
func Watch(dir string, w Watcher, begin func() error) (unwatch func(), _ error) {
	defer pauseChanges(dir)()
	if err := begin(); err != nil {
		return nil, err
	}
	added := &watcher{w, tree(dir)}
	watch.Lock()
	defer watch.Unlock()
	watch.watchers = append(slices.Clip(watch.watchers), added)
	return func() {
		defer pauseChanges(dir)()
		watch.Lock()
		defer watch.Unlock()
		watch.watchers = without(slices.Clone(watch.watchers), added)
	}, nil
}

// pauseChanges waits until no change is running below dir. New ones wait until resume is called.
func pauseChanges(dir string) (resume func()) {
	watch.Lock()
	defer watch.Unlock()
	awaitPauses(dir)
	p := &pause{tree: tree(dir), ended: sync.Cond{L: &watch.Mutex}}
	watch.pauses = append(watch.pauses, p)
	for slices.ContainsFunc(watch.running, p.has) {
		p.ended.Wait()
	}
	return func() {
		watch.Lock()
		defer watch.Unlock()
		watch.pauses = without(watch.pauses, p)
		p.ended.Broadcast()
	}
}

// awaitPauses waits until no pause covers path. The caller holds the lock.
func awaitPauses(path string) {
	for {
		i := slices.IndexFunc(watch.pauses, func(p *pause) bool { return p.has(path) })
		if i < 0 {
			return
		}
		watch.pauses[i].ended.Wait()
	}
}

// without removes one occurrence of v, which list must have.
func without[T comparable](list []T, v T) []T {
	i := slices.Index(list, v)
	return slices.Delete(list, i, i+1)
}
