package router

import (
	"context"
	"maps"
	"slices"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

// page returns one page of the names of the account's streams in all clusters. The result homes
// maps each name to the cluster that has the stream, or to "" for this cluster.
func (r *request) page(ctx context.Context, limit int) (names []string, homes map[string]string, paged api.Paged, err error) {
	var req api.StreamNamesRequest
	if err := requests.DecodeOptions(r.msg.Data, &req); err != nil {
		return nil, nil, paged, err
	}
	if err := r.sync(ctx); err != nil {
		return nil, nil, paged, err
	}
	homes = map[string]string{}
	for _, s := range r.remoteStreams(r.acc.Name()) {
		if requests.Selects(req.Subject, &api.StreamConfig{Name: s.Name, Subjects: s.Subjects}) {
			homes[s.Name], _ = r.o.Gateway.Locate(s.Account, s.Name)
		}
	}
	for s := range r.o.Cluster.State().Streams(r.acc.Name()) {
		delete(homes, s.Config.Name)
		if requests.Selects(req.Subject, &s.Config) {
			homes[s.Config.Name] = ""
		}
	}
	names, paged = requests.Page(slices.Sorted(maps.Keys(homes)), req.Offset, limit)
	return names, homes, paged, nil
}

func (r *request) streamNames(ctx context.Context) (any, error) {
	names, _, paged, err := r.page(ctx, api.NamesLimit)
	return &api.StreamNamesResponse{Paged: paged, Streams: append([]string{}, names...)}, err
}

// maxLists limits an account's concurrent STREAM.LIST requests, because each holds a page of stream
// infos in memory on several nodes.
const maxLists = 16

func (r *request) streamList(ctx context.Context) (any, error) {
	select {
	case r.acc.lists <- struct{}{}:
		defer func() { <-r.acc.lists }()
	case <-time.After(leaderTimeout):
		return nil, api.ErrStreamTooManyRequests
	}
	names, homes, paged, err := r.page(ctx, api.ListLimit)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	found := gather(names, func(name string) string { return homes[name] }, func(home string, names []string) (descriptions, error) {
		q := &query{Account: r.acc.Name(), Streams: names, Wait: surveyWait}
		if home == "" {
			return r.describe(ctx, q), nil
		}
		return routes.CallJSON[descriptions](ctx, r.o.Gateway, home, serviceDescribe, q)
	})
	res := &api.StreamListResponse{Paged: paged, Streams: []*api.StreamInfo{}, Offline: map[string]string{}}
	for _, name := range names {
		switch d := found[name]; {
		case d.Info != nil:
			res.Streams = append(res.Streams, d.Info)
		case d.Offline != "":
			res.Offline[name] = d.Offline
		default:
			res.Missing = append(res.Missing, name)
		}
	}
	return res, nil
}

// query asks for the descriptions of streams.
type query struct {
	Account string        `json:"account"`
	Streams []string      `json:"streams"`
	Wait    time.Duration `json:"wait"` // how long to wait for streams that cannot be described at once
}

// description holds a stream's info, or the reason why it is offline.
type description struct {
	Info    *api.StreamInfo `json:"info,omitempty"`
	Offline string          `json:"offline,omitempty"`
}

// descriptions is the response to a query, by stream name. It omits streams whose leader did not
// respond.
type descriptions map[string]description

// gather groups streams by the node or cluster that has them (their owner), queries all owners
// concurrently, and merges the responses.
func gather(names []string, owner func(name string) string, ask func(owner string, names []string) (descriptions, error)) descriptions {
	groups := map[string][]string{}
	for _, name := range names {
		o := owner(name)
		groups[o] = append(groups[o], name)
	}
	found := descriptions{}
	for _, part := range survey(slices.Collect(maps.Keys(groups)), func(o string) (descriptions, error) { return ask(o, groups[o]) }) {
		maps.Copy(found, part)
	}
	return found
}

// describe gets the info of this cluster's streams from their leaders. If a stream has no leader,
// it waits for the election.
func (r *Router) describe(ctx context.Context, q *query) descriptions {
	ctx, cancel := context.WithTimeout(ctx, q.Wait)
	defer cancel()
	leader := func(name string) string {
		node, _ := r.o.Cluster.Leader(q.Account, name)
		return node
	}
	ask := func(node string, names []string) (descriptions, error) {
		if node == "" {
			return nil, errNoLeader
		}
		return routes.CallJSON[descriptions](ctx, r.o.Mesh, node, serviceLed, &query{Account: q.Account, Streams: names, Wait: q.Wait / 2})
	}
	found, open := descriptions{}, slices.Clone(q.Streams)
	for {
		maps.Copy(found, gather(open, leader, ask))
		state := r.o.Cluster.State()
		open = slices.DeleteFunc(open, func(name string) bool {
			return found[name] != description{} || state.Stream(q.Account, name) == nil || r.stranded(q.Account, name)
		})
		if len(open) == 0 || !pause(ctx) {
			return found
		}
	}
}

// describeLed returns the info of those requested streams that this node leads.
func (r *Router) describeLed(ctx context.Context, q *query) (descriptions, error) {
	ctx, cancel := context.WithTimeout(ctx, q.Wait)
	defer cancel()
	if err := r.account(q.Account).awaitEnabled(ctx); err != nil { // wait for the account, because a new stream accepts no messages until its account is loaded
		return nil, err
	}
	found, offline := descriptions{}, r.offline(q.Account)
	reads := map[*jetstream.Stream]<-chan error{}
	for _, name := range q.Streams {
		if s := r.leading(q.Account, name); s != nil {
			reads[s] = confirm(s)
		} else if reason, ok := offline[name]; ok {
			found[name] = description{Offline: reason}
		}
	}
	for s, read := range reads {
		if confirmed(ctx, read) {
			info := s.Info()
			info.Cluster = r.o.Cluster.Info(q.Account, s.Name())
			found[s.Name()] = description{Info: info}
		}
	}
	return found, nil
}

// offline returns the reason why each of an account's offline streams is out of service on this
// node, by stream name.
func (r *Router) offline(account string) map[string]string {
	reasons := map[string]string{}
	for _, s := range r.o.Engine.OfflineStreams() {
		if s.Account == account {
			reasons[s.Name] = s.Reason
		}
	}
	return reasons
}
