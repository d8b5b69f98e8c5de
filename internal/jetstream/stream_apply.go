package jetstream

import (
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/storage/wal"
)

// The functions in this file apply records to both local and replicated streams. Their caller holds
// the replica's lock. svc is the stream's open service, or nil if this node does not serve the
// stream.

// applyRecord applies a committed record and fills in res.
func applyRecord(r *replica.Replica, svc *service.Service, rec *wal.Record, out *proposal.Answers, res *proposal.Result) error {
	res.Replica = r
	if svc != nil {
		return svc.ApplyLocked(rec, &res.Result, &out.Replies)
	}
	return r.ApplyLocked(rec, &res.Result)
}

// answerRecord responds to the proposer of the record just applied.
func answerRecord(s *Stream, svc *service.Service, tag any, out *proposal.Answers, res *proposal.Result) {
	if _, waits := tag.(*proposal.Call); waits && svc != nil {
		res.Removals = svc.Sweeper.WatchLocked(res.Begun)
	}
	out.Applied(tag, s.acc, res)
}

// settleRun does the work that is needed once after a batch of consecutive records has been applied
// to one stream.
func settleRun(r *replica.Replica, svc *service.Service) {
	if svc != nil {
		svc.SettleLocked()
	} else {
		r.MeasureLocked()
	}
}
