package logs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/logs"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transport"
)

const (
	// FetchTimeout bounds the fetching of recent lines, and pageTimeout that of one page.
	FetchTimeout = 2 * time.Minute
	pageTimeout  = 30 * time.Second
	// maxPages is more than an edge's memory fills.
	maxPages = 64
	// quietTime is how long an edge gets no request after its reads have used up their share.
	quietTime = 15 * time.Minute
)

// Notes for the reader of a log.
const (
	onlyNumbers = "the edge denies subjects, so it sends only messages and numbers"
	notAsked    = "the edge cannot be asked now: it may have unsent lines, or may not share its log"
	notAnswered = "the edge is linked, but its line is busy or slow: it may have unsent lines"
	tooSlow     = "its `rate` lets no more cross in time"
)

var (
	errMalformed = errors.New("the edge's lines are malformed or too long")
	errNoBudget  = errors.New(logs.NoBudget)
	errNoShare   = fmt.Errorf("%s; the hub asks again after %.0f minutes, or with a new budget", logs.NoShare, quietTime.Minutes())
)

// edgeLink is the connection to one edge.
type edgeLink struct {
	*session.Session
	refused atomic.Pointer[time.Time] // when the edge has last said [logs.NoShare]
	monthly atomic.Int64              // its budget at the last fetch
}

// noteBudget ends the quiet time if the edge's monthly budget has changed.
func (l *edgeLink) noteBudget(monthly int64) {
	if l.monthly.Swap(monthly) != monthly {
		l.refused.Store(nil)
	}
}

// ask sends a request. Its errors are for the reader of the log.
func (l *edgeLink) ask(ctx context.Context, topic string, data []byte) ([]byte, error) {
	if at := l.refused.Load(); at != nil && time.Since(*at) < quietTime {
		return nil, errNoShare
	}
	data, err := l.Request(ctx, topic, data)
	refusal, refused := errors.AsType[*frame.Error](err)
	switch {
	case refused && refusal.Code == logs.CodeNoShare:
		l.refused.Store(new(time.Now()))
		return nil, errNoShare
	case refused:
		return nil, errors.New(refusal.Text)
	case errors.Is(err, session.ErrNoLink):
		return nil, ErrNotLinked
	case errors.Is(err, priority.ErrUpkeep) && l.Window().Limits().Stopped.Has(transport.UrgencyLive):
		return nil, errNoBudget
	case errors.Is(err, priority.ErrUpkeep):
		return nil, errors.New(tooSlow)
	}
	return data, err
}

func keyOf(id *auth.Identity) Key {
	if id.Invited() {
		return Invited(id.Name)
	}
	return Device(id.EdgeID)
}

// Describe adds a linked edge's crashes to its entry in the fleet view. It does no I/O.
func (k *Keeper) Describe(id *auth.Identity, e *fleet.Edge) {
	e.Crashes = k.store.senders.crashes(id.EdgeID)
}

// Attach registers the hub's end with an edge's session. An edge can only add to its own log.
func (k *Keeper) Attach(s *session.Session, id *auth.Identity) {
	key := keyOf(id)
	pace := rate.NewLimiter(logs.MaxBatch/60.0, logs.MaxDaily) // refuses a flood before it costs each node a read
	keep := func(ctx context.Context, _ string, data []byte) ([]byte, error) {
		b := Batch{Received: time.Now(), Device: id.EdgeID, Bytes: len(data) + logs.BatchOverhead}
		var err error
		switch {
		case !pace.AllowN(b.Received, b.Bytes):
			err = errors.New("the edge has sent more warnings than a minute allows")
		case len(data) > logs.MaxBatch || json.Unmarshal(data, &b.Lines) != nil || !valid(b.Lines):
			err = errMalformed
		default:
			err = k.keep(ctx, key, b)
		}
		if err == nil || ctx.Err() != nil {
			return nil, ctx.Err()
		}
		k.refusals.Do(func() {
			k.o.Log.Warn("an edge's warnings are not kept; it sends them again", "name", id.Name, "error", err)
		})
		return nil, &frame.Error{Code: frame.CodeBusy, Text: "the hub has not kept the lines; its log says why"}
	}
	l := &edgeLink{Session: s}
	s.Register(session.Service{
		Feature:  frame.FeatureLogs,
		Requests: map[string]session.Responder{logs.TopicKeep: keep},
		Start: func() {
			k.mu.Lock()
			defer k.mu.Unlock()
			k.sessions[key] = l
		},
		Closed: func() {
			k.mu.Lock()
			defer k.mu.Unlock()
			if k.sessions[key] == l {
				delete(k.sessions, key)
			}
		},
	})
}

func (k *Keeper) session(key Key) *edgeLink {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sessions[key]
}

func valid(lines []fleet.LogLine) bool {
	return !slices.ContainsFunc(lines, func(l fleet.LogLine) bool {
		return l.Seq == 0 || l.Time.IsZero() || !slices.Contains([]string{"INFO", "WARN", "ERROR", fleet.LevelCrash}, l.Level)
	})
}

// heldBack asks an edge which of its warnings the hub lacks, and why.
func heldBack(ctx context.Context, s *edgeLink) (notes []string) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout/2) // the node's own answer must not be late
	defer cancel()
	var st logs.State
	data, err := s.ask(ctx, logs.TopicState, nil)
	switch {
	case errors.Is(err, ErrNotLinked):
		return []string{notAsked}
	case errors.Is(err, errNoShare), errors.Is(err, errNoBudget):
		return []string{"the edge may have unsent lines; " + err.Error()}
	case err != nil || json.Unmarshal(data, &st) != nil:
		return []string{notAnswered}
	case !st.Shared:
		return []string{logs.NoConsent}
	case st.NoBudget:
		notes = append(notes, fmt.Sprintf("unsent lines at the edge: %d; %s", st.Unsent, logs.NoBudget))
	case st.Unsent > 0:
		notes = append(notes, fmt.Sprintf("unsent lines at the edge: %d; repeats and floods wait, but `hub edges logs NAME` fetches the newest now", st.Unsent))
	}
	if st.Strict {
		notes = append(notes, onlyNumbers)
	}
	return notes
}

// fetch reads an edge's newest n lines, backwards. So a slow or broken line still yields the newest.
func fetch(ctx context.Context, s *edgeLink, n int) (*fleet.Log, error) {
	ctx, cancel := context.WithTimeout(ctx, FetchTimeout)
	defer cancel()
	page, err := fetchPage(ctx, s, logs.Read{Lines: n})
	if err != nil {
		return nil, err
	}
	log := &fleet.Log{Lines: append([]fleet.LogLine{}, page.Lines...)}
	if page.Strict {
		log.Notes = append(log.Notes, onlyNumbers)
	}
	for i := 1; i < maxPages && page.More && len(page.Lines) > 0 && len(log.Lines) < n; i++ {
		page, err = fetchPage(ctx, s, logs.Read{Before: log.Lines[0].Seq, Lines: n - len(log.Lines)})
		if err != nil {
			log.Notes = append(log.Notes, "earlier lines are missing: "+err.Error())
			break
		}
		log.Lines = slices.Concat(page.Lines, log.Lines)
	}
	log.Lines = log.Lines[max(len(log.Lines)-n, 0):]
	return log, nil
}

func fetchPage(ctx context.Context, s *edgeLink, q logs.Read) (page logs.Page, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, pageTimeout, errors.New("it does not answer"))
	defer cancel()
	request, _ := json.Marshal(q) // cannot fail: only numbers
	data, err := s.ask(ctx, logs.TopicRead, request)
	switch {
	case err != nil:
		return page, err
	case len(data) > logs.MaxBatch || json.Unmarshal(data, &page) != nil || !valid(page.Lines):
		return page, errMalformed
	}
	return page, nil
}

// HasLines reports whether this node keeps lines of a device. It does no I/O.
func (k *Keeper) HasLines(device string) bool { return len(k.store.senders.paths(device)) > 0 }
