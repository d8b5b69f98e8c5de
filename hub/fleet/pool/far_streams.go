package pool

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// The tracker has the same questions about a stream of another cluster as about one of its own. Each takes
// a list, and each node answers for the streams that it leads.

// ServeClusters lets other clusters ask about this cluster's streams. The node needs no JetStream.
func ServeClusters(m *routes.Mesh, g *gateway.Gateway) {
	for _, service := range []string{serviceShares, serviceBacklogs, serviceStreams, serviceReaders, serviceOutlines, serviceInspect} {
		g.Serve(service, func(_ context.Context, _ string, questions []byte) ([]byte, error) {
			nodes := append([]routes.Peer{{Name: m.Name()}}, m.Peers()...)
			return json.Marshal(joined(callEach[[]json.RawMessage](m, nodes, service, json.RawMessage(questions))))
		})
	}
}

// joined returns the answers of all nodes in one list.
func joined[A any](byNode map[string][]A) []A {
	return slices.Concat(slices.Collect(maps.Values(byNode))...)
}

const (
	// clusterTimeout lets the other cluster wait for a hung node.
	clusterTimeout = callTimeout * 3 / 2
	// silentFor is how long a cluster is not asked after a timeout, so that one report waits for it only once.
	silentFor = 5 * time.Second
	// outlineAge is how long [Member.FarOutline] repeats an answer. A command asks once for each edge.
	outlineAge = 2 * time.Second
)

func idOfStream(s fleet.Stream) accounts.StreamID { return accounts.StreamOf(s.Account, s.Name) }

// farStreams remembers the answers of other clusters.
type farStreams struct {
	silent   sync.Map // by cluster, the time of its last timeout
	outlines sync.Map // by streamID, a datedOutline
}

type datedOutline struct {
	tracker.Outline
	asked time.Time
}

// askCluster calls a service of [ServeClusters].
func askCluster[A any](m *Member, cluster, service string, questions any) (answers []A, err error) {
	if at, ok := m.far.silent.Load(cluster); ok && time.Since(at.(time.Time)) < silentFor {
		return nil, context.DeadlineExceeded
	}
	ctx, cancel := context.WithTimeout(m.work.ctx, clusterTimeout)
	defer cancel()
	if answers, err = routes.CallJSON[[]A](ctx, m.o.Regions, cluster, service, questions); ctx.Err() != nil {
		m.far.silent.Store(cluster, time.Now())
	}
	return answers, err
}

// askHomes passes each question about a stream of another cluster to that cluster. A cluster that does not
// answer is like a stream without a leader.
func askHomes[A, Q any](m *Member, service string, questions []Q, about func(Q) accounts.StreamID) (answers []A) {
	byHome := map[string][]Q{}
	for _, q := range questions {
		id := about(q)
		if home := m.o.Regions.Home(id.Account, id.Name); home != "" {
			byHome[home] = append(byHome[home], q)
		}
	}
	for home, questions := range byHome {
		if found, err := askCluster[A](m, home, service, questions); err == nil {
			answers = append(answers, found...)
		}
	}
	return answers
}

// askLeaders asks the leaders of streams, in any cluster.
func askLeaders[A any](l *Listener, service string, streams []fleet.Stream) []A {
	return append(joined(callAll[[]A](l, service, streams)), askHomes[A](l.m, service, streams, idOfStream)...)
}

// fetchOutlines renews the remembered outlines of those streams that other clusters have.
func (m *Member) fetchOutlines(streams []fleet.Stream) {
	for _, o := range askHomes[tracker.Outline](m, serviceOutlines, streams, idOfStream) {
		m.far.outlines.Store(accounts.StreamOf(o.Account, o.Name), datedOutline{o, time.Now()})
	}
}

func (f *farStreams) outline(id accounts.StreamID) datedOutline {
	known, _ := f.outlines.Load(id)
	o, _ := known.(datedOutline)
	return o
}

// FarOutline describes a stream of another cluster. It reports false if no other cluster answers for it.
func (m *Member) FarOutline(account, stream string) (tracker.Outline, bool) {
	id := accounts.StreamID{Account: account, Name: stream}
	if time.Since(m.far.outline(id).asked) >= outlineAge {
		m.fetchOutlines([]fleet.Stream{{Account: account, Name: stream}})
	}
	o := m.far.outline(id)
	return o.Outline, time.Since(o.asked) < outlineAge
}

// remoteCreated is [tracker.Options.RemoteCreated].
func (m *Member) remoteCreated(account, stream string) (created time.Time, exists bool) {
	return m.far.outline(accounts.StreamID{Account: account, Name: stream}).Created, m.o.Regions.Home(account, stream) != ""
}

// remoteCount is [tracker.Count] for the streams of other clusters. It also learns when they were created.
func (m *Member) remoteCount(positions []tracker.Position) []tracker.Backlog {
	streams := map[fleet.Stream]bool{}
	for _, p := range positions {
		streams[fleet.Stream{Account: p.Account, Name: p.Stream}] = true
	}
	m.fetchOutlines(slices.Collect(maps.Keys(streams)))
	return askHomes[tracker.Backlog](m, serviceBacklogs, positions, func(p tracker.Position) accounts.StreamID {
		return accounts.StreamID{Account: p.Account, Name: p.Stream}
	})
}

// remoteShares is [tracker.Options.RemoteShares]. A stream takes its positions along when it moves, also by
// backup and restore. Only they tell it from an unrelated stream of the same name.
func (m *Member) remoteShares(senders []tracker.Sender) (list []tracker.Share) {
	ctx, cancel := context.WithTimeout(m.work.ctx, clusterTimeout)
	defer cancel()
	byHome := map[string][]tracker.Sender{}
	for _, from := range senders {
		home, err := m.o.Regions.AwaitHome(ctx, from.Account, from.Stream)
		_, arrived := m.o.Cluster.Leader(from.Account, from.Stream)
		if err == nil && !arrived && (home != "" || m.o.Regions.Unheard() == "") {
			byHome[home] = append(byHome[home], from)
		}
	}
	for home, senders := range byHome {
		if home != "" {
			if shares, err := askCluster[tracker.Share](m, home, serviceShares, senders); !errors.Is(err, peering.ErrNoService) {
				list = append(list, shares...)
				continue
			}
		}
		for _, from := range senders { // no cluster can show that it has the messages
			list = append(list, tracker.Share{Sender: from})
		}
	}
	return list
}
