package jetstream

import (
	"errors"
	"strconv"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

func (r *request) msgDelete() (any, error) {
	var req api.MsgDeleteRequest
	if err := requests.Decode(r.data, &req); err != nil {
		return nil, err
	}
	if requests.CheckEmpty(r.data) == nil { // an empty request names no message
		return nil, api.ErrBadRequest
	}
	s, err := r.stream()
	if err != nil {
		return nil, err
	}
	if err := r.mayRemove(s); err != nil {
		return nil, err
	}
	if !req.NoErase { // the copies of a move have no log, and so cannot complete an erasure
		if c := r.clusterInfo(s); c != nil && c.Desired != nil {
			return nil, api.MoveInProgress(s.Name())
		}
	}
	res, err := s.propose((&command.DeleteMsg{Seq: req.Seq, Erase: !req.NoErase && req.Seq != 0}).AppendTo(nil))
	if err := proposal.Err(res, err); err != nil {
		return nil, err
	}
	return &api.SuccessResponse{Success: true}, nil
}

func (r *request) msgGet() (any, error) {
	var req api.MsgGetRequest
	if err := requests.Decode(r.data, &req); err != nil {
		return nil, err
	}
	s, err := r.stream()
	if err != nil {
		return nil, err
	}
	if err := requests.CheckMsgGet(&req); err != nil {
		return nil, err
	}
	m, err := s.reader().Find(&req)
	if errors.Is(err, storage.ErrNotFound) || errors.Is(err, storage.ErrEOF) {
		return nil, api.ErrNoMessageFound
	}
	if seq, damaged := storage.Damaged(err); damaged {
		r.front.log.Error("a requested message is damaged on disk. Check the disk", "stream", s.replica.ID.String(), "seq", seq, "err", err)
		return nil, api.ErrStreamGeneral.With("err", damagedText(seq))
	}
	if err != nil {
		return nil, err
	}
	stored := &api.StoredMsg{Subject: m.Subject, Sequence: m.Seq, Data: m.Data, Time: requests.Time(m.Time)}
	if !req.NoHeaders {
		stored.Header = m.Header
	}
	return &api.MsgGetResponse{Message: stored}, nil
}

// damagedText returns the error text for a request that reads a damaged message.
func damagedText(seq uint64) string {
	return "message " + strconv.FormatUint(seq, 10) + " is damaged on disk"
}
