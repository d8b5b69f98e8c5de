//go:build mutant_splitposition

package service

import (
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/stream"
	"petiole/sync/frame"
)

var (
	splitMu     sync.Mutex
	splitQueues = map[*replica.Replica]chan func(){}
)

func splitPosition(s *Intake, in *command.Ingest, finish func(proposal.Result)) bool {
	splitMu.Lock()
	queue := splitQueues[s.r]
	if queue == nil {
		queue = make(chan func(), 1<<16)
		splitQueues[s.r] = queue
		go func() {
			for propose := range queue {
				propose()
			}
		}()
	}
	splitMu.Unlock()
	fail := func(err error) { finish(proposal.Result{Result: stream.Result{Err: err}}) }

	// The messages, under a position that nobody will ask for.
	first := *in
	first.Edge = "split"
	rand.Read(first.UID[:])
	first.Incarnation, first.Base = 1, in.First
	first.PrevChain = frame.Seed(first.UID, 1, in.First)

	// The position, with gaps for messages.
	second := *in
	second.Msgs, second.Gaps = nil, []command.Gap{{First: in.First, Last: in.Through}}
	record := second.AppendTo(nil)

	stored := &proposal.Call{Done: func(proposal.Result) {
		due := time.Now().Add(50 * time.Millisecond) // a kill falls in between on a fast disk, too
		queue <- func() {
			time.Sleep(time.Until(due))
			if err := s.env.Order.Propose(s.r.Group, &proposal.Call{Done: finish}, record); err != nil {
				fail(err)
			}
			s.env.Order.Kick()
		}
	}}
	if err := s.env.Order.Propose(s.r.Group, stored, slices.Clone(first.AppendTo(nil))); err != nil {
		fail(err)
	}
	return true
}
