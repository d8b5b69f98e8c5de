package sender

import (
	"sync"
	"time"
)

// Figures say what a sender has published.
type Figures struct {
	Msgs   uint64        `json:"msgs"`
	Bytes  uint64        `json:"bytes"`     // of headers and payloads
	Paused time.Duration `json:"paused_ns"` // while its limit held back any of its connections
}

func (f Figures) cost() uint64 { return f.Bytes + Overhead*f.Msgs }

// The last minute is counted in slots, of which the newest is still filling.
const (
	slots    = 12
	slotTime = time.Minute / slots
)

// Usage has a sender's figures for the last minute. Its methods take times from [Table.Clock].
type Usage struct {
	mu             sync.Mutex
	ring           [slots]Figures
	now            time.Duration // the latest time that a call has named
	paused         int           // connections that wait
	client, remote string        // of the latest connection
}

func (u *Usage) slotLocked() *Figures { return &u.ring[u.now/slotTime%slots] }

// advanceLocked clears the slots that have begun since the last call, and counts a pause that lasts.
func (u *Usage) advanceLocked(now time.Duration) {
	for u.now = max(u.now, now-time.Minute); u.now < now; {
		next := min(now, u.now.Truncate(slotTime)+slotTime)
		if u.paused > 0 {
			u.slotLocked().Paused += next - u.now
		}
		u.now = next
		if next%slotTime == 0 {
			*u.slotLocked() = Figures{}
		}
	}
}

// Add counts publications.
func (u *Usage) Add(now time.Duration, msgs, bytes uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked(now)
	slot := u.slotLocked()
	slot.Msgs += msgs
	slot.Bytes += bytes
}

// AddPaused changes the number of the sender's connections that wait.
func (u *Usage) AddPaused(now time.Duration, delta int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked(now)
	u.paused += delta
}

// SetConnection names the client and the address of the sender's latest connection.
func (u *Usage) SetConnection(client, remote string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.client, u.remote = client, remote
}

// Report describes a sender's last minute.
type Report struct {
	Account string `json:"account,omitempty"`
	User    string `json:"user,omitempty"`
	Client  string `json:"client,omitempty"`
	Address string `json:"address"` // of its latest connection
	Figures
}

func (u *Usage) report(id ID, now time.Duration) Report {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked(now)
	r := Report{Account: id.Account, User: id.User, Client: u.client, Address: u.remote}
	for _, slot := range u.ring {
		r.Figures = Figures{r.Msgs + slot.Msgs, r.Bytes + slot.Bytes, r.Paused + slot.Paused}
	}
	return r
}
