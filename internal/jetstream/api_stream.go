package jetstream

import (
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

func (r *request) streamCreate() (any, error) {
	cfg, err := requests.CreateStream(r.args[0], r.data, r.front.streams.configOf(r.acc.Name()))
	if err != nil {
		return nil, err
	}
	s, created, err := r.front.admin.create(r.acc, cfg)
	if err != nil {
		return nil, err
	}
	if created {
		r.front.warnWithoutEffect(r.acc.Name(), s.SharedConfig(), false)
		r.acc.StreamAction(api.StreamCreatedSubject, s.Name(), api.ActionCreated)
	}
	return &api.StreamCreateResponse{StreamInfo: s.Info(), DidCreate: created}, nil
}

func (r *request) streamUpdate() (any, error) {
	req, err := requests.UpdateStream(r.args[0], r.data)
	if err != nil {
		return nil, err
	}
	if r.absent {
		return nil, api.ErrStreamNotFound
	}
	s, err := r.front.admin.update(r.acc, &req.StreamConfig, req.Pedantic)
	if err != nil {
		return nil, err
	}
	r.front.warnWithoutEffect(r.acc.Name(), s.SharedConfig(), false)
	return &api.StreamCreateResponse{StreamInfo: s.Info()}, nil
}

func (r *request) streamInfo() (any, error) {
	var req api.StreamInfoRequest
	if err := requests.DecodeOptions(r.data, &req); err != nil {
		return nil, err
	}
	s, err := r.stream()
	if err != nil {
		return nil, err
	}
	res := &api.StreamInfoResponse{StreamInfo: s.Info(), Paged: &api.Paged{}}
	res.Cluster = r.clusterInfo(s)
	if res.Cluster == nil { // some clients expect the cluster field even from a single server
		res.Cluster = &api.ClusterInfo{Leader: r.front.o.ServerName()}
	}
	if c := r.front.admin.cluster(); c != nil {
		for _, name := range c.Alternates(s.Account(), s.Name()) {
			res.Alternates = append(res.Alternates, api.StreamAlternate{Name: name, Domain: res.Domain, Cluster: res.Cluster.Name})
		}
	}
	gaps := req.DeletedDetails && res.State.NumDeleted > 0
	if gaps || req.SubjectsFilter != "" {
		release, err := s.replica.Pin()
		if err != nil {
			return nil, api.ErrInsufficientResources
		}
		defer release()
	}
	if gaps {
		res.State.Deleted = requests.Deleted(s.replica.Store.Gaps(res.State.FirstSeq, res.State.LastSeq))
	}
	if req.SubjectsFilter != "" {
		if err := imports.Missing(s.replica, 0); err != nil {
			return nil, err
		}
		if totals, page := subjectsPage(s.replica.Store, req.SubjectsFilter, req.Offset); page.Total > 0 {
			res.State.Subjects, res.Paged = totals, &page
		}
	}
	return res, nil
}

// subjectsPage returns the numbers of messages for a page of the subjects that match a filter.
func subjectsPage(store storage.Store, filter string, offset int) (api.SubjectTotals, api.Paged) {
	var all api.SubjectTotals
	store.Subjects(filter, func(subject string, st storage.SubjectState) bool {
		all = append(all, api.SubjectTotal{Subject: subject, Msgs: st.Msgs})
		return true
	})
	all.Sort()
	return requests.Page(all, offset, api.SubjectsLimit)
}

// matching returns the streams whose subjects overlap the filter, sorted by name. An empty filter
// matches all streams.
func (r *request) matching(filter string) []*Stream {
	return slices.DeleteFunc(r.front.streams.of(r.acc), func(s *Stream) bool { return !requests.Selects(filter, s.replica.Config()) })
}

func (r *request) streamNames() (any, error) {
	var req api.StreamNamesRequest
	if err := requests.DecodeOptions(r.data, &req); err != nil {
		return nil, err
	}
	res := &api.StreamNamesResponse{Streams: []string{}}
	var list []*Stream
	list, res.Paged = requests.Page(r.matching(req.Subject), req.Offset, api.NamesLimit)
	for _, s := range list {
		res.Streams = append(res.Streams, s.Name())
	}
	return res, nil
}

func (r *request) streamList() (any, error) {
	var req api.StreamNamesRequest
	if err := requests.DecodeOptions(r.data, &req); err != nil {
		return nil, err
	}
	res := &api.StreamListResponse{Streams: []*api.StreamInfo{}}
	for id, d := range r.front.repairs.Offline.All() {
		if id.Account != r.acc.Name() {
			continue
		}
		if res.Offline == nil {
			res.Offline = map[string]string{}
		}
		res.Offline[id.Name] = d.Reason()
	}
	var list []*Stream
	list, res.Paged = requests.Page(r.matching(req.Subject), req.Offset, api.ListLimit)
	for _, s := range list {
		res.Streams = append(res.Streams, s.Info())
	}
	return res, nil
}

func (r *request) streamDelete() (any, error) {
	if err := requests.CheckEmpty(r.data); err != nil {
		return nil, err
	}
	if s, ok := r.front.streams.find(r.acc.Name(), r.args[0]); ok {
		if refused := s.SharedConfig().CheckOrdersDelete(s.State().Msgs); refused != nil {
			return nil, refused
		}
	}
	if err := r.front.admin.removeNamed(r.acc, r.args[0], false); err != nil {
		return nil, err
	}
	return &api.SuccessResponse{Success: true}, nil
}

func (r *request) streamPurge() (any, error) {
	var req api.StreamPurgeRequest
	if err := requests.Decode(r.data, &req); err != nil {
		return nil, err
	}
	s, err := r.stream()
	if err != nil {
		return nil, err
	}
	if err := requests.CheckPurge(&req); err != nil {
		return nil, err
	}
	if err := r.mayRemove(s); err != nil {
		return nil, err
	}
	if kept, err := r.keepsChunks(s, req.Subject); kept || err != nil {
		return &api.StreamPurgeResponse{Success: true}, err
	}
	res, err := s.propose(s.replica.PlanPurge(command.Purge{Subject: req.Subject, Seq: req.Sequence, Keep: req.Keep}).AppendTo(nil))
	if err := proposal.Err(res, err); err != nil {
		return nil, err
	}
	r.applied = true
	removed, err := r.front.admin.awaitRemovals(s, &res)
	if err != nil {
		return nil, err
	}
	return &api.StreamPurgeResponse{Success: true, Purged: removed}, nil
}
