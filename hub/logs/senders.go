package logs

import (
	"maps"
	"slices"
	"sync"

	"petiole/internal/fleet"
)

// senders indexes the files by device, because a device may change its name, and a name its device.
// After a start, [store.expire] fills it.
type senders struct {
	mu    sync.Mutex
	files map[string]map[string]*fleet.Crashes // by device and path; nil without a crash
}

// update records the new content of a file, which had batches of the devices in before.
func (s *senders) update(path string, before []string, a archive) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, device := range before {
		delete(s.files[device], path)
		if len(s.files[device]) == 0 {
			delete(s.files, device)
		}
	}
	for _, device := range a.devices() {
		if s.files[device] == nil {
			s.files[device] = map[string]*fleet.Crashes{}
		}
		s.files[device][path] = a.from(device).crashes()
	}
}

// paths returns the files that have batches of a device.
func (s *senders) paths(device string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.files[device]))
}

// crashes returns a device's latest crashes, or nil.
func (s *senders) crashes(device string) (latest *fleet.Crashes) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.files[device] {
		latest = latest.Later(c)
	}
	return latest
}
