package hub

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"petiole/hub/devices"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/sync/auth"
	"petiole/sync/feed"
	"petiole/sync/live"
	"petiole/sync/session"
)

// liveVersion is the version of the cluster protocol that live subjects (core NATS messages
// forwarded between edge and hub) need. An older node would treat the edges in a queue group as a
// separate group.
const liveVersion = 2

// newLive returns the hub's end of the live subjects, which forward core NATS messages between edges
// and hub.
func newLive(n *app.Node, invited *devices.Registry) *live.Hub {
	o := live.HubOptions{
		Broker: n.Broker, Log: n.Log, Meta: n.Engine.Meta(), Names: n.Names,
		Retained: n.Retained(), MQTTLost: n.LostAtLink, MQTTUnsure: n.UnsureAtLink,
		Invited: invitedToken(invited, n.Names), Replaced: invited.Replaced, SharesToken: invited.SharesToken, Key: invited.ReplyKey,
		Delivers: func(account, stream, pattern string) bool {
			return n.Config().Deliver.Overlaps(account, stream, pattern)
		},
		Revoked: func(key string) bool {
			name, _ := invited.Revoked(key)
			return name != ""
		},
		RightsOf: func(match func(key string) bool) *plan.Rights {
			for _, d := range invited.List() {
				switch {
				case !match(d.Key) && !slices.ContainsFunc(d.Former, match):
				case d.Revoked.IsZero():
					return d.Plan.Rights(d.Extra)
				default:
					return new(plan.Rights)
				}
			}
			return nil
		},
	}
	member := clusterNode(n)
	if member == nil {
		return live.NewHub(o)
	}
	o.Nodes = member.Mesh
	o.SessionLeader = func(account string) (string, bool) { return member.Cluster.Leader(account, api.MQTTQueue) }
	o.Key = func() ([]byte, error) {
		if err := member.Cluster.State().Require(liveVersion); err != nil {
			return nil, fmt.Errorf("the hub's cluster is not ready for live subjects: %w", err)
		}
		return invited.ReplyKey()
	}
	h := live.NewHub(o)
	member.SetLive(h)
	return h
}

// stopOrphans keeps the push consumers of invited edges within their creators' rights, until stop is called.
func stopOrphans(h *live.Hub, invited *devices.Registry) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			changed := invited.Changed()
			h.StopOrphans()
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// invitedToken returns the function that reports whether a token stands for an invited edge of an account,
// in this cluster or another.
func invitedToken(invited *devices.Registry, known *names.Directory) func(account, token string) bool {
	return func(account, token string) bool {
		return known.Invited(cmp.Or(account, accounts.Global), token) || invited.HasToken(account, token)
	}
}

// newFeeds returns the service through which edges read the hub's streams.
func newFeeds(n *app.Node, invited *devices.Registry) *feed.Hub {
	if member := clusterNode(n); member != nil {
		return member.Edges.Feeds
	}
	return feed.NewHub(feed.HubOptions{Engine: n.Engine, Accepted: invited, RecordEvent: n.RecordEvent, Log: n.Log})
}

// announceLink returns the service that tells all nodes and clusters of an edge's link.
func announceLink(n *app.Node) func(*session.Session, *auth.Identity) {
	return func(s *session.Session, id *auth.Identity) {
		s.Register(session.Service{Start: func() {
			context.AfterFunc(s.Context(), n.Names.Link(cmp.Or(id.Account, accounts.Global), id.Token(), id.EdgeID).Release)
		}})
		if member := clusterNode(n); member != nil {
			member.AnnounceLink(s, id)
		}
	}
}
