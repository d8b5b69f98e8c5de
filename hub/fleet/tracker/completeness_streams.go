package tracker

import (
	"maps"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/history"
	"petiole/internal/nats/access/accounts"
)

// Inquiry asks for the [History] of a stream.
type Inquiry struct {
	Account string   `json:"account"`
	Stream  string   `json:"stream"`
	Epoch   uint64   `json:"epoch,omitempty"`   // the latest that the caller knows
	Devices []string `json:"devices,omitempty"` // whose shares it needs
}

// History is what a stream's leader says about it. [completeness.Stream] explains the fields.
type History struct {
	Account string            `json:"account"`
	Stream  string            `json:"stream"`
	Epochs  history.List      `json:"epochs,omitempty"` // omitted if the caller knows the last
	Last    uint64            `json:"last"`
	Shares  map[string]uint64 `json:"shares,omitempty"`
	Damaged uint64            `json:"damaged,omitempty"`
}

// Inspect answers inquiries. It omits streams that the engine does not lead.
func Inspect(e *jetstream.Engine, inquiries []Inquiry) (list []History) {
	for _, q := range inquiries {
		st, ok := e.StreamOf(q.Account, q.Stream)
		if !ok || !st.Leading() {
			continue
		}
		epochs, err := st.Epochs()
		if err != nil || len(epochs) == 0 {
			continue
		}
		h := History{Account: q.Account, Stream: q.Stream, Shares: make(map[string]uint64, len(q.Devices))}
		if epochs[len(epochs)-1].ID != q.Epoch {
			h.Epochs = epochs
		}
		for _, device := range q.Devices {
			h.Shares[device], _ = st.Ingested(device)
		}
		damaged, _ := st.Damaged()
		h.Last, h.Damaged = st.State().Last, damaged-min(damaged, st.DamagedWithPositions()) // the sequence covers the shares
		if still, _ := e.StreamOf(q.Account, q.Stream); still == st && st.Leading() {
			list = append(list, h)
		}
	}
	return list
}

func streamOf(b *completeness.Log) accounts.StreamID {
	return accounts.StreamID{Account: b.Account, Name: b.Stream}
}

// watched is what the completeness logs know of a stream.
type watched struct {
	completeness.Stream
	forked   time.Time         // when it last lost a part of the known history
	known    map[uint64]uint64 // its Ends when it last existed
	answered bool              // at the last scan
}

// offersLast is how long an offer to a stream may outlive its history, as across a gateway.
const offersLast = time.Minute

// take updates w from an answer. That of a stream that does not exist is empty.
func (w *watched) take(now time.Time, h *History, exists bool) {
	w.Exchanged = false
	epoch, end := w.Epoch, w.Ends[w.Epoch]
	vanished := !exists && (epoch != 0 || w.Ends == nil)
	if len(h.Epochs) > 0 || vanished {
		w.Stream = completeness.Stream{Ends: map[uint64]uint64{}, Since: now}
		for _, m := range h.Epochs.Through(h.Last) {
			w.Epoch, w.Ends[m.Epoch] = m.Epoch, m.Through
		}
		if w.Ends[epoch] < end {
			w.forked = now
		}
		if exists {
			w.Exchanged, w.known = exceeds(w.known, w.Ends, 0) && exceeds(w.Ends, w.known, w.Epoch), w.Ends
		}
	}
	if w.Since.After(now) { // the clock has gone back
		w.Since = now
	}
	w.Ends[w.Epoch], w.Shares, w.Damaged = h.Last, h.Shares, h.Damaged
	w.Settled, w.answered = now.Sub(w.forked).Abs() >= offersLast, true
}

// exceeds reports whether a history has messages that another lacks, apart from one epoch.
func exceeds(ends, other map[uint64]uint64, except uint64) bool {
	for epoch, end := range ends {
		if epoch != except && end > other[epoch] {
			return true
		}
	}
	return false
}

// checkStreams compares the completeness logs with their streams.
func (bs *completenessLogs) checkStreams(now time.Time) {
	inquiries := bs.inquiries()
	if len(inquiries) == 0 {
		return
	}
	answers, absent := map[accounts.StreamID][]History{}, map[accounts.StreamID]bool{}
	for _, h := range bs.inspect(inquiries) {
		at := accounts.StreamID{Account: h.Account, Name: h.Stream}
		answers[at] = append(answers[at], h)
	}
	for _, q := range inquiries {
		if at := (accounts.StreamID{Account: q.Account, Name: q.Stream}); answers[at] == nil && bs.absent(at) {
			h := History{Shares: map[string]uint64{}}
			for _, device := range q.Devices {
				h.Shares[device] = 0
			}
			answers[at], absent[at] = []History{h}, true
		}
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for at, w := range bs.streams {
		w.answered = false
		if len(answers[at]) == 1 { // two leaders answer during a change
			w.take(completeness.Stamp(now), &answers[at][0], !absent[at])
		}
	}
	for b := range bs.all {
		if w := bs.streams[streamOf(b)]; w != nil && w.answered {
			b.Check(now, &w.Stream)
		}
	}
}

// inquiries returns one for each stream that has completeness logs, and makes those the streams in bs.streams.
func (bs *completenessLogs) inquiries() (list []Inquiry) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	devices := map[accounts.StreamID][]string{}
	for b := range bs.all {
		wanted := devices[streamOf(b)]
		for _, l := range b.Lines {
			if l.NeedsShare() {
				wanted = append(wanted, l.Device)
			}
		}
		devices[streamOf(b)] = wanted
	}
	maps.DeleteFunc(bs.streams, func(at accounts.StreamID, _ *watched) bool { _, used := devices[at]; return !used })
	for at, wanted := range devices {
		if bs.streams[at] == nil {
			bs.streams[at] = &watched{}
		}
		list = append(list, Inquiry{at.Account, at.Name, bs.streams[at].Epoch, wanted})
	}
	return list
}

func (bs *completenessLogs) inspect(list []Inquiry) []History {
	if bs.o.Inspect != nil {
		return bs.o.Inspect(list)
	}
	return Inspect(bs.t.o.Engine, list)
}

// absent reports whether no cluster is known to have a stream.
func (bs *completenessLogs) absent(at accounts.StreamID) bool {
	if remote := bs.t.o.RemoteCreated; remote != nil {
		if _, exists := remote(at.Account, at.Name); exists {
			return false
		}
	}
	return bs.t.deleted(at.Account, at.Name)
}
