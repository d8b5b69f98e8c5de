package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
)

// Info describes a stream's replicas, or returns nil if the meta state does not list the stream.
// Only the leader knows the followers' progress. Info makes no remote calls.
func (n *Node) Info(account, name string) *api.ClusterInfo {
	state := n.State()
	s := state.Stream(account, name)
	if s == nil {
		return nil
	}
	info := &api.ClusterInfo{Name: n.o.Cluster, Leader: n.leaderOf(s), Desired: n.desired(state.Move(s.Key()), s)}
	if s.Group == 0 {
		return info
	}
	info.RaftGroup = fmt.Sprintf("S-%x", uint64(s.Group))
	var st multiraft.Status
	if h := n.local.get(s.Key()); h.group != nil {
		st = h.group.Status()
		if st.Serving {
			info.Leader = n.o.Name
			if !h.since.IsZero() {
				info.LeaderSince = &h.since
			}
		}
	}
	info.Replicas = n.followers(state, s.Replicas, info.Leader, st)
	return info
}

// MetaInfo describes the meta group. It makes no remote calls.
func (n *Node) MetaInfo() *api.MetaClusterInfo {
	state := n.State()
	info := &api.MetaClusterInfo{Name: n.o.Cluster, Leader: n.MetaLeader(), Size: len(state.Nodes)}
	info.Peer = n.dir.contact(info.Leader).Identity
	if n.host == nil {
		return info
	}
	st := n.member.status()
	info.QuorumNeeded, info.Pending = len(voters(st))/2+1, int(lag(st.Commit, st.Applied))
	if st.Serving {
		info.Replicas = n.followers(state, metaReplicas(state), info.Leader, st)
	}
	return info
}

func metaReplicas(s *meta.State) (list []meta.Replica) {
	for _, node := range s.Nodes {
		list = append(list, meta.Replica{Node: node.Name, ID: node.Replica})
	}
	return list
}

func (n *Node) followers(state *meta.State, replicas []meta.Replica, leader string, st multiraft.Status) (list []*api.PeerInfo) {
	for _, r := range replicas {
		if r.Node == leader {
			continue
		}
		m := memberOf(st, r.ID)
		p := &api.PeerInfo{Name: r.Node, Offline: !n.dir.contact(r.Node).trusted()}
		if node := state.Node(r.Node); node != nil {
			p.Peer = node.Identity
		}
		if !m.LastHeard.IsZero() {
			p.Active = time.Since(m.LastHeard)
		}
		if st.Serving {
			p.Current, p.Lag, p.Pending = m.Current && !p.Offline, lag(st.Commit, m.Match), !m.Voter
		}
		list = append(list, p)
	}
	slices.SortFunc(list, func(a, b *api.PeerInfo) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// memberOf returns a group's member, or the zero value.
func memberOf(st multiraft.Status, id multiraft.ReplicaID) multiraft.Member {
	if i := slices.IndexFunc(st.Members, func(m multiraft.Member) bool { return m.Replica == id }); i >= 0 {
		return st.Members[i]
	}
	return multiraft.Member{}
}

func lag(commit, index uint64) uint64 { return commit - min(commit, index) }
