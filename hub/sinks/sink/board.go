package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/lifecycle"
)

// DemandPatience is how long [Sink.Periods] waits for the writer.
const DemandPatience = 4 * time.Second

// LateProblem is the problem of a sink that is [completeness.Late].
const LateProblem = "the sink has not caught up yet: try again, or see `hub status`"

// maxRequests is how many IDs a board remembers. A forgotten request makes a new demand.
const maxRequests = 256

// maxNamedReusers is how many of the [Survey.Reusers] a note names.
const maxNamedReusers = 20

// board passes the stored periods from a sink's writers to commands, and the commands' demands back.
type board struct {
	demands lifecycle.Signal

	mu     sync.Mutex
	posted posting
	byID   map[uint64]uint64 // the numbers of recent demands, by [completeness.Request.ID]
}

type posting struct {
	periods    Periods
	confirmed  time.Time // see [coverage]
	current    bool      // a writer runs, and has compared the periods with the completeness logs
	exported   bool      // the stream has completeness logs
	refusal    error     // an [ErrNoPeriods], or nil
	forgetting string    // the text of an [ErrNoRecords], or ""
	unindexed  error     // an [ErrIndexing], an [ErrNoIndex], or nil
	reusers    []string  // see [Survey]

	demanded, served uint64
	asked            completeness.Interval // spans the times of the demands that are not served
	replaced         chan struct{}         // closed by the next update
}

func (v *posting) addDemand(asked completeness.Interval) {
	// A database refuses times before the year 1.
	asked.Since = fleet.Later(asked.Since, time.Time{})
	asked.Until = fleet.Later(asked.Until, time.Time{})
	if v.demanded > v.served {
		asked = asked.Join(v.asked)
	}
	v.asked = asked
	v.demanded++
}

func newBoard() *board {
	return &board{demands: lifecycle.NewSignal(), posted: posting{replaced: make(chan struct{})}, byID: map[uint64]uint64{}}
}

func (b *board) read() posting {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.posted
}

func (b *board) update(change func(*posting)) posting {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.posted)
	close(b.posted.replaced)
	b.posted.replaced = make(chan struct{})
	return b.posted
}

// demand reports whether the writer has brought the periods up to date in time. A repeated id waits for its first
// demand, because a slow writer would be late for each new one.
func (b *board) demand(ctx context.Context, id uint64, asked completeness.Interval) bool {
	ctx, cancel := context.WithTimeout(ctx, DemandPatience)
	defer cancel()
	var own uint64
	v := b.update(func(v *posting) {
		own = b.byID[id]
		if repeated := own > 0 && id != 0; repeated {
			return
		}
		if len(b.byID) >= maxRequests {
			clear(b.byID)
		}
		v.addDemand(asked)
		own, b.byID[id] = v.demanded, v.demanded
		b.demands.Wake()
	})
	for ; v.served < own; v = b.read() {
		select {
		case <-v.replaced:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// conditions has a note if edges export to the stream, and the destination refuses their periods.
// It has a warning if a table lacks its triggers or its index. The remedy for the first covers both.
func (b *board) conditions() (list health.List) {
	v := b.read()
	switch {
	case v.forgetting != "":
		list.Add(health.SinkNoRecords.New("%s", v.forgetting))
	case errors.Is(v.unindexed, ErrIndexing):
		list.Add(health.SinkNoIndex.New("%v", v.unindexed).AsNote())
	case v.unindexed != nil:
		list.Add(health.SinkNoIndex.New("%s", escape.Line(v.unindexed.Error())))
	}
	if n := len(v.reusers); n > 0 {
		names := escape.Line(fmt.Sprintf("%.80q", v.reusers[:min(n, maxNamedReusers)]))
		list.Add(health.SinkReusedIDs.New("the sink skips no repeats of %s, such as %s, because their rows show one Nats-Msg-Id for different messages: "+
			"once each message has an ID of its own, give the sink `deduplicate: true`", fleet.Plural(uint64(n), "edge", "edges"), names))
	}
	if v.refusal != nil && v.exported {
		list.Add(health.SinkNoPeriods.New("%s", escape.Line(v.refusal.Error())))
	}
	return list
}

// Periods returns the periods that this node has last seen in the destination, and [completeness.Block.Problem].
// For a fresh request, the writer first looks for edits of its time, fetches the completeness logs, and commits
// the rows that they need.
func (s *Sink) Periods(ctx context.Context, req completeness.Request) (_ Periods, problem string) {
	fresh, late := req.Fresh, false
	if fresh && s.led() != nil {
		s.wake.Wake() // the destination may be back
		late = !s.board.demand(ctx, req.ID, req.Interval)
	}
	v := s.board.read()
	_, exists := s.leader()
	mayBeStale := late || !fresh || !v.current
	switch st := s.Status(); {
	case st.Error != "" && mayBeStale:
		problem = st.Error
	case st.Home != "":
		problem = "the stream lives in cluster " + st.Home + ", where no such sink answers: see `hub status` there"
	case s.awaitsEdge():
		problem = "the sink waits for the first edge, which creates its stream"
	case !exists: // the status says so only once the destination has answered
		problem = escape.Line(s.noStream().Error())
	case !st.Writer:
		problem = "the stream's leader does not answer for this sink: see `hub status`, and give all nodes the same `sinks`"
	case v.refusal != nil:
		return nil, escape.Line(v.refusal.Error())
	case late:
		problem = LateProblem
	case v.current:
		return v.periods, ""
	}
	if !exists && v.periods == nil { // a restore may have taken the completeness logs too
		return s.progress.awaited(), problem
	}
	known := make(Periods, len(v.periods))
	for edge, list := range v.periods {
		known[edge] = timeline(list).expire(v.confirmed)
	}
	return known, problem
}

// Shops returns the periods that overlap an interval, of the edges that match.
func (all Periods) Shops(matches func(edge string) bool, within completeness.Interval) (shops []completeness.Shop) {
	for _, edge := range all.Edges() {
		if matches(edge) {
			shops = append(shops, completeness.Shop{Edge: edge, Periods: slices.Clone(timeline(all[edge]).within(within))})
		}
	}
	return shops
}
