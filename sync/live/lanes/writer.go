package lanes

import (
	"encoding/binary"
	"sync"
	"time"

	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// writer holds the buffers of a goroutine that writes a lane.
type writer struct {
	set     *Set
	ln      *lane
	batch   []Item
	message frame.Message // a local variable would be allocated for each call of the encoder
	head    []byte        // the current message without its data
	part    []byte        // frame content that has not been written yet
	wire    []byte        // the field part, encoded as a frame
	next    frame.Type    // the type of the next frame to write
	err     error
}

var writers = sync.Pool{New: func() any { return new(writer) }}

// write sends the lane's messages until none waits.
func (s *Set) write(ln *lane) error {
	if ln.out == nil {
		out, err := s.session.Window().Open(s.session.Context())
		if err != nil {
			return err
		}
		out.SetUrgency(ln.urgency)
		out.ChargeAs(budgetUrgency(ln.urgency))
		if ln.urgency == transport.UrgencyBulk {
			out.Share()
		}
		if _, err := out.Write(frame.Append(nil, frame.TypeLiveLane, []byte{byte(ln.urgency)}, false)); err != nil {
			return err
		}
		ln.out, ln.encode = out, s.link.NewEncoder()
	}
	w := writers.Get().(*writer)
	defer func() {
		w.set, w.ln, w.err, w.message = nil, nil, nil, frame.Message{}
		writers.Put(w)
	}()
	w.set, w.ln = s, ln
	for w.err == nil {
		version, busy := w.take()
		if !busy {
			break
		}
		if len(w.batch) == 0 || !w.admit() {
			continue
		}
		version = s.interest.AnnounceFor(version)
		count := 0
		for i := range w.batch {
			count += w.batch[i].count()
		}
		s.sent.Add(uint64(count))
		w.part, w.next = binary.AppendUvarint(w.part[:0], version), frame.TypeMessages
		for i := range w.batch {
			w.addItem(&w.batch[i])
		}
		clear(w.batch)
		w.flush(false)
		ln.out.End()
	}
	return w.err
}

// take fills the writer's batch, which may stay empty, and returns the version of this end's subscriptions.
// If busy is false, the writer must end.
func (w *writer) take() (version uint64, busy bool) {
	s, ln := w.set, w.ln
	bulk := ln.urgency == transport.UrgencyBulk
	if bulk {
		s.retryParked(ln)
	}
	limits, line := s.session.Window().Limits(), 0
	if !isBulk(ln.urgency) {
		line = s.session.Window().PerSecond()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for ln.takenUnder, ln.takenBytes = nil, 0; len(ln.follows.entries) > 0; {
		preceding := ln.follows
		ln.follows = precedence{}
		s.progress.Wake()
		s.mu.Unlock()
		s.awaitPreceding(preceding)
		s.mu.Lock()
	}
	now := time.Now()
	ln.effort.observe(ln.short, line, limits)
	ln.pace(now)
	w.batch = w.batch[:0]
	ln.expire(now)
	limit := s.batchLimit(ln)
	open := limit > 0 && !s.closed
	if open {
		w.batch = ln.take(w.batch, limit, now)
	}
	for i := range w.batch {
		ln.takenBytes += w.batch[i].Size()
		if ln.urgency == traffic.ObjectUrgency {
			s.unfinished.follow(w.batch[i].Msg)
		}
	}
	ln.resume()
	ln.writing = len(w.batch) > 0 || bulk && open && s.parked.wantsRetry(true)
	if !ln.writing {
		ln.overloaded = false
		ln.idle.Wake()
	} else if len(w.batch) > 0 {
		ln.taken, ln.takenUnder = w.batch[0].Since, s.table
	}
	if bulk {
		w.batch = s.parkFollowers(w.batch, now)
	}
	s.progress.Wake()
	return s.interest.Version(), ln.writing
}

// addItem counts and appends a queued message and its pack.
func (w *writer) addItem(m *Item) {
	m.Route.CountSent(1)
	f := &w.message
	w.ln.encode(m, f)
	w.head = f.AppendHead(w.head[:0])
	w.add(w.head)
	w.add(f.Data)
	if m.pack.count > 0 {
		m.Route.CountSent(uint64(m.pack.count))
		w.add(m.pack.wire)
		m.pack.recycle()
	}
}

// add appends b to the content being sent. Whenever traffic.PartSize bytes have accumulated, it writes them
// as a frame.
func (w *writer) add(b []byte) {
	for len(w.part)+len(b) > traffic.PartSize {
		n := traffic.PartSize - len(w.part)
		w.part, b = append(w.part, b[:n]...), b[n:]
		w.flush(true)
	}
	w.part = append(w.part, b...)
}

func (w *writer) flush(more bool) {
	if w.err == nil {
		w.wire = frame.AppendPart(w.wire[:0], w.next, w.part, more, w.set.session.Has(frame.FeatureS2) && w.ln.effort.compresses())
		w.ln.effort.wrote(len(w.part), len(w.wire))
		w.set.link.Wrote()
		_, w.err = w.ln.out.Write(w.wire)
		w.set.mu.Lock()
		w.ln.carried(len(w.part), time.Now())
		w.set.mu.Unlock()
	}
	w.part, w.next = w.part[:0], frame.TypeContinue
}
