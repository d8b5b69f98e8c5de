package repair

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"petiole/internal/jetstream/filestore"
)

// MaxMessages limits how many damaged messages may be queued to be dropped one by one. When the
// queue is full, a file with a further damaged message is repaired as a whole.
const MaxMessages = 4096

// Message identifies a damaged message.
type Message struct {
	Store *filestore.Store
	Seq   uint64
}

// File identifies a damaged file.
type File struct {
	Store *filestore.Store
	Err   error
}

// Found queues the damage that readers have found, until it is handled. The zero value is empty.
type Found struct {
	mu       sync.Mutex
	files    []File
	messages map[Message]struct{}
}

// AddFile records that a file is damaged. It keeps only the first error for each file.
func (f *Found) AddFile(s *filestore.Store, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.ContainsFunc(f.files, func(x File) bool { return x.Store == s }) {
		f.files = append(f.files, File{s, err})
	}
}

// AddMessage records that a message is damaged. added is false if that was already known. full is
// true if the queue has no room; the caller should then have the whole file repaired.
func (f *Found) AddMessage(m Message) (added, full bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.messages[m]; known {
		return false, false
	}
	if len(f.messages) >= MaxMessages {
		return false, true
	}
	if f.messages == nil {
		f.messages = map[Message]struct{}{}
	}
	f.messages[m] = struct{}{}
	return true, false
}

// Files returns the damaged files.
func (f *Found) Files() []File {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.files)
}

// TakeFile removes a file from the queue and returns its error. It returns nil if the file has been
// repaired since.
func (f *Found) TakeFile(s *filestore.Store) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.files, func(x File) bool { return x.Store == s })
	if i < 0 {
		return nil
	}
	err := f.files[i].Err
	f.files = slices.Delete(f.files, i, i+1)
	return err
}

// Messages returns the damaged messages, sorted by sequence.
func (f *Found) Messages() []Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Keys(f.messages), func(a, b Message) int { return cmp.Compare(a.Seq, b.Seq) })
}

// Forget removes a message from the queue, because it has been dropped or is not damaged.
func (f *Found) Forget(m Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.messages, m)
}

// Repaired records that a file has been repaired, and discards earlier reports of damage to it.
func (f *Found) Repaired(s *filestore.Store) {
	s.Repaired()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.files = slices.DeleteFunc(f.files, func(x File) bool { return x.Store == s })
}
