package metrics

import (
	"cmp"

	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// cluster reports routes, replicas and gateways.
func (s *scrape) cluster(st *admin.Status) {
	if st.Cluster != nil {
		s.put("cluster_routes", float64(len(st.Cluster.Nodes)))
		s.put("cluster_dropped_messages_total", float64(st.Cluster.Dropped))
	}
	if st.Replication != nil {
		s.replication(st.Replication)
	}
	if g := st.Gateways; g != nil {
		for _, c := range g.Outbound {
			s.put("gateway_up", 1, c.Cluster)
			s.put("gateway_sent_bytes_total", float64(c.OutBytes), c.Cluster)
			s.put("gateway_dropped_messages_total", float64(c.Dropped), c.Cluster)
		}
		for _, m := range g.Missing {
			s.put("gateway_up", 0, m.Cluster)
			if m.Dropped > 0 {
				s.put("gateway_dropped_messages_total", float64(m.Dropped), m.Cluster)
			}
		}
	}
}

func (s *scrape) replication(r *admin.Replication) {
	s.put("cluster_has_leader", boolValue(r.Meta.Leader != ""))
	s.put("cluster_log_bytes", float64(r.Log.Bytes))
	s.put("cluster_archive_bytes", float64(r.Log.ArchiveBytes))
	s.put("cluster_log_syncs_total", float64(r.Log.Syncs))
	for _, m := range r.Members {
		s.put("cluster_node_up", boolValue(m.Online), m.Name)
	}
	leads, leaderless, short := 0, 0, 0
	for _, g := range r.Streams {
		if g.Leader == "" {
			leaderless++
		} else if g.Current() < g.Wanted {
			short++
		}
		// Only the stream's leader reports its replicas, so that each replica has just one time
		// series in the whole cluster.
		if g.Leader != s.Broker.Name() {
			continue
		}
		leads++
		if leads <= maxStreams {
			for _, replica := range g.Replicas {
				s.put("replica_lag_entries", float64(replica.Lag), cmp.Or(g.Account, accounts.Global), g.Name, replica.Node)
				if replica.CopyBytes > 0 {
					s.put("replica_copy_remaining_bytes", float64(replica.CopyBytes-replica.Copied), cmp.Or(g.Account, accounts.Global), g.Name, replica.Node)
				}
			}
		}
	}
	s.put("cluster_led_streams", float64(leads))
	s.put("cluster_leaderless_streams", float64(leaderless))
	s.put("cluster_under_replicated_streams", float64(short))
}
