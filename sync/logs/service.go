package logs

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// urgency makes logs stop with the exports of normal priority. Budgets do not stop the control lane itself.
const urgency = transport.UrgencyBulk

// gather is how long a warning waits for others to share its batch.
const gather = 200 * time.Millisecond

// saveRead is the time until the bytes of a read are saved.
const saveRead = time.Minute

// Why an edge sends no lines.
const (
	NoConsent = "its owner does not share its log: run `edge allow --logs` there, or set `link { logs: true }`"
	NoBudget  = "its monthly budget is used up: raise `monthly`"
	NoShare   = "reads of its log have used up their share of the monthly budget: wait, or raise `monthly`"
)

// Attach registers the edge's end with a session. It does so without consent too, which a reload may give.
// budget returns the link's budget, or nil.
func (r *Recorder) Attach(s *session.Session, budget func() *fleet.Budget) {
	read := func(_ context.Context, _ string, data []byte) ([]byte, error) {
		var q Read
		if err := json.Unmarshal(data, &q); err != nil {
			return nil, err
		}
		v := r.view.Load()
		switch {
		case !v.share:
			return nil, &frame.Error{Code: frame.CodeDenied, Text: NoConsent}
		case s.Window().Stopped(urgency) != nil:
			return nil, &frame.Error{Code: frame.CodeBusy, Text: NoBudget}
		}
		return json.Marshal(r.page(v, q))
	}
	state := func(context.Context, string, []byte) ([]byte, error) {
		var st State
		if v := r.view.Load(); v.share {
			st = State{Shared: true, Strict: v.strict, NoBudget: s.Window().Stopped(urgency) != nil, Unsent: r.unsent()}
		}
		return json.Marshal(st)
	}
	s.Register(session.Service{
		Feature:  frame.FeatureLogs,
		Requests: map[string]session.Responder{TopicRead: r.metered(read, budget), TopicState: r.metered(state, budget)},
		Welcomed: func() {
			if s.Has(frame.FeatureLogs) {
				s.Go(func() error { r.send(s); return nil })
			}
		},
	})
}

// metered keeps a responder within the reads' share of the monthly budget. Its refusals cost bytes too.
func (r *Recorder) metered(respond session.Responder, budget func() *fleet.Budget) session.Responder {
	return func(ctx context.Context, topic string, data []byte) ([]byte, error) {
		response, err := respond(ctx, topic, data)
		b := budget()
		if b == nil || b.Monthly == 0 {
			return response, err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if !r.out.chargeRead(time.Now(), len(response)+BatchOverhead, float64(b.Monthly)) {
			return nil, &frame.Error{Code: CodeNoShare, Text: NoShare}
		}
		r.saveWithin(saveRead)
		return response, err
	}
}

func (r *Recorder) unsent() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.out.Dropped
	for _, e := range r.out.Waiting {
		n += 1 + uint64(e.Repeats) + e.Missing
	}
	return n
}

// page returns the newest of the requested lines.
func (r *Recorder) page(v *view, q Read) Page {
	r.mu.Lock()
	recent := slices.Clone(r.recent)
	r.mu.Unlock()
	p, bytes := Page{Strict: v.strict}, BatchOverhead
	for _, e := range slices.Backward(recent) {
		if q.Before != 0 && e.Seq >= q.Before {
			continue
		}
		line := v.line(e)
		bytes += lineCost(line)
		if bytes > MaxBatch || len(p.Lines) == q.Lines {
			p.More = true
			break
		}
		p.Lines = append(p.Lines, line)
	}
	slices.Reverse(p.Lines)
	return p
}

// send passes the outbox to the hub until the session ends. With an empty outbox it only sleeps.
func (r *Recorder) send(s *session.Session) {
	r.links.Add(1)
	defer r.links.Add(-1)
	defer signal(r.wake) // the next session may have begun already
	ctx := s.Context()
	for retry.Sleep(ctx, gather) {
		if s.Window().Await(ctx, urgency) != nil {
			return
		}
		r.sendBatch(s)
		var again <-chan time.Time
		if r.hasWaiting(func(entry) bool { return true }) {
			again = time.After(firstPause)
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-again:
		}
	}
}

// sendBatch sends what is due. After a failure the entries wait, as recurring messages do.
func (r *Recorder) sendBatch(s *session.Session) {
	v := r.view.Load()
	r.mu.Lock()
	batch := r.out.take(time.Now(), func(e entry) int { return lineCost(v.line(e)) })
	if len(batch) > 0 {
		r.saveWithin(0)
	}
	r.mu.Unlock()
	if len(batch) == 0 || !v.share {
		return
	}
	lines := make([]fleet.LogLine, len(batch))
	for i, e := range batch {
		lines[i] = v.line(e)
	}
	data, err := json.Marshal(lines)
	if err == nil {
		_, err = s.Request(s.Context(), TopicKeep, data)
	}
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.out.confirm(batch)
	r.saveWithin(saveSoon)
	signal(r.told)
	signal(r.wake) // another fatal entry may be due
}
