package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// This file serves `hub erase` within a writer. The command only sets marks and asks for the state. The marks
// are the order, so an erasure goes on without its command, and under the next leader.

// ErasePatience is how long [Sink.Erase] waits for the writer.
const ErasePatience = 20 * time.Second

// EraseAction says what an [EraseRequest] does before it describes the erasure.
type EraseAction string

// The actions.
const (
	Look   EraseAction = ""
	Mark   EraseAction = "mark"   // erase the messages of the reason's rows
	Forget EraseAction = "forget" // accept that the table has lost the marks of an erasure
)

// EraseRequest names the rows that were changed with a reason.
type EraseRequest struct {
	Reason string       `json:"reason"`
	Action EraseAction  `json:"action,omitempty"`
	By     admin.Caller `json:"by,omitzero"`    // the hub sets it
	Text   string       `json:"text,omitempty"` // names the customer
	Run    string       `json:"run,omitempty"`  // is the same in all requests of one command
}

// Erasure is the state of one reason in one table.
type Erasure struct {
	Scope
	// Overwritten says that no node of this hub has a message of the rows in the stream's files.
	Overwritten bool `json:"overwritten"`
	// Found is nil until the search has ended.
	Found *Found `json:"found,omitempty"`
	// Waits says what the erasure of marked rows waits for.
	Waits string `json:"waits_for,omitempty"`
	// Lost counts the rows that the history has as erased, beyond those that the table has marked.
	Lost uint64 `json:"lost_marks,omitempty"`
	// Forgotten says that this request has ended the alarm about them.
	Forgotten bool `json:"forgotten,omitempty"`
	// Problem says why the sink cannot answer or go on, and what to do.
	Problem string `json:"problem,omitempty"`
}

// History is the hub's own record of a sink's erasures. It outlasts a restore of the database.
type History interface {
	// Erasures returns the number of erased rows for each reason.
	Erasures() map[string]uint64
	// Record replaces the number for a reason. 0 removes it.
	Record(reason string, rows uint64, by admin.Caller) error
}

// eraseService passes requests to a sink's writer, and the writer's alarms to the status.
type eraseService struct {
	calls chan eraseCall

	mu     sync.Mutex
	alarms health.List
}

// eraseCall is a request that waits for the writer.
type eraseCall struct {
	EraseRequest
	abandoned <-chan struct{}
	answer    chan Erasure // has room for it
}

// maxEraseCalls is how many requests may queue for a writer.
const maxEraseCalls = 8

func (d *eraseService) conditions() health.List {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.alarms)
}

func (d *eraseService) post(alarms health.List) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.alarms = alarms
}

// Erase runs a request at a sink into a table. It returns nil unless this node leads the stream.
func (s *Sink) Erase(ctx context.Context, req EraseRequest) *Erasure {
	st := s.led()
	if st == nil {
		return nil
	}
	if req.Action == Mark && st.SharedConfig().DenyDelete {
		return &Erasure{Problem: fmt.Sprintf("stream %s has deny_delete, so its messages stay until they expire", escape.Line(st.Name()))}
	}
	ctx, cancel := context.WithTimeout(ctx, ErasePatience)
	defer cancel()
	call := eraseCall{req, ctx.Done(), make(chan Erasure, 1)}
	select {
	case s.erasures.calls <- call:
	case <-ctx.Done():
	}
	s.wake.Wake() // the destination may be back
	s.service.placed.Wake()
	select {
	case e := <-call.answer:
		if e.Waits != "" { // a writer that cannot commit never gets further
			e.Problem = cmp.Or(e.Problem, s.Status().Error)
		}
		return &e
	case <-ctx.Done():
	}
	if problem := s.Status().Error; problem != "" {
		return &Erasure{Problem: problem}
	}
	return &Erasure{Problem: "the sink is busy: repeat the command, or see `hub status`"}
}

// answerErasures answers the waiting requests.
func (s *sweep) answerErasures(ctx context.Context) error {
	for range len(s.w.erasures.calls) {
		call := <-s.w.erasures.calls
		select {
		case <-call.abandoned:
			continue
		default:
		}
		e, err := s.run(ctx, call.EraseRequest)
		if errors.Is(err, ErrConflict) {
			e.Problem = "the sink has had to read its position again: repeat the command"
		} else if err != nil {
			e.Problem = failedCount(err).Problem
		}
		call.answer <- e
		if endsWriter(err) {
			return err
		}
	}
	return nil
}

// errHistory means that the table has the marks, but the history lacks the entry.
var errHistory = errors.New("the hub cannot write its history, so repeat the command")

// endsWriter reports whether an error of an erasure concerns the rows too.
func endsWriter(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return err != nil && !slices.ContainsFunc([]error{ErrForgets, ErrNoRecords, errHistory, errUnreadable, errSearch}, is)
}

// run runs one request.
func (s *sweep) run(ctx context.Context, req EraseRequest) (e Erasure, err error) {
	err = s.w.call(ctx, func(ctx context.Context) error {
		e.Scope, err = s.scope(ctx, req)
		return err
	})
	if err != nil {
		return e, err
	}
	if s.marks == nil || s.marks.Version != e.Version {
		if err := s.begin(ctx); err != nil {
			return e, err
		}
	}
	e.Forgotten, err = s.record(req)
	s.review()
	e.Lost = lostMarks(s.recorded[req.Reason], s.marks.Rows[req.Reason])
	if e.Rows > e.Unmarked {
		e.Waits, e.Problem = s.state()
		e.Overwritten = e.Unmarked == 0 && e.Waits == "" && e.Problem == ""
	}
	settled := err == nil && e.Waits == "" && e.Problem == ""
	searches := req.Action != Forget && (req.Text != "" || e.Rows > 0)
	if !settled || !searches {
		return e, err
	}
	e.Found, err = s.find(ctx, req)
	if e.Found == nil && err == nil {
		e.Waits = Searching
	}
	return e, err
}

// scope describes the request's rows, after it has set the marks that the request asks for. While the trigger does
// not work, the records may lack rows of the reason.
func (s *sweep) scope(ctx context.Context, req EraseRequest) (Scope, error) {
	if err := s.table.Remember(ctx); err != nil {
		return Scope{}, err
	}
	if req.Action == Mark {
		if err := s.table.Mark(ctx, req.Reason, req.By.Login()); err != nil {
			return Scope{}, err
		}
	}
	return s.table.Scope(ctx, req.Reason)
}

// record brings the history up to date after an action, and reports whether it has forgotten lost marks.
func (s *sweep) record(req EraseRequest) (forgotten bool, _ error) {
	history := s.w.o.History
	if req.Action == Look {
		return false, nil
	}
	recorded, marked := history.Erasures()[req.Reason], s.marks.Rows[req.Reason]
	erases := req.Action == Mark && marked > recorded
	forgets := req.Action == Forget && marked < recorded
	if !erases && !forgets {
		return false, nil
	}
	if err := history.Record(req.Reason, marked, req.By); err != nil {
		return false, fmt.Errorf("%w: %w", errHistory, err)
	}
	s.w.o.Log.Info("an erasure is recorded", "reason", req.Reason, "rows", marked, "by", req.By.Login())
	return forgets, nil
}

func lostMarks(recorded, marked uint64) uint64 { return recorded - min(recorded, marked) }

// undone returns an alarm for each reason of which a table has fewer marked rows than the history.
func undone(label string, recorded, marked map[string]uint64) (alarms health.List) {
	const text = "%s has lost the erasure of %s, as after a restore of the database: repeat your SQL for that reason, " +
		"and run `hub erase %s --yes` with the customer's number after the reason; if no row needs it, add --forget in place of --yes"
	for _, reason := range slices.Sorted(maps.Keys(recorded)) {
		if n := lostMarks(recorded[reason], marked[reason]); n > 0 {
			word := escape.Line(escape.ShellWord(reason))
			alarms.Add(health.SinkErasure.New(text, escape.Line(label), fleet.Plural(n, "row", "rows"), word))
		}
	}
	return alarms
}
