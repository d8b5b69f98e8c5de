package repair

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"petiole/internal/jetstream/filestore"
)

// MaxMessages is how many messages found damaged are remembered until they are given up. With
// more of them their files are repaired.
const MaxMessages = 4096

// Message is a message found damaged.
type Message struct {
	Store *filestore.Store
	Seq   uint64
}

// File is a file found damaged.
type File struct {
	Store *filestore.Store
	Err   error
}

// Found is the damage that readers have met and that nobody has seen to yet. The zero value
// has none.
type Found struct {
	mu       sync.Mutex
	files    []File
	messages map[Message]struct{}
}

// AddFile notes that a file is damaged. The first error found counts.
func (f *Found) AddFile(s *filestore.Store, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.ContainsFunc(f.files, func(x File) bool { return x.Store == s }) {
		f.files = append(f.files, File{s, err})
	}
}

// AddMessage notes that a message is damaged, and reports whether that is new. With full there
// are too many: the file is to be repaired.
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

// TakeFile returns and forgets a file's damage. It returns nil if the file has been repaired since.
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

// Messages returns the damaged messages, by sequence.
func (f *Found) Messages() []Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Keys(f.messages), func(a, b Message) int { return cmp.Compare(a.Seq, b.Seq) })
}

// Forget says that a message has been given up, or is not damaged.
func (f *Found) Forget(m Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.messages, m)
}

// Repaired says that a file has been repaired: what was found before counts no more.
func (f *Found) Repaired(s *filestore.Store) {
	s.Repaired()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.files = slices.DeleteFunc(f.files, func(x File) bool { return x.Store == s })
}
