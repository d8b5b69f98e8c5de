package metrics

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// server reports the program and its clients.
func (s *scrape) server() {
	st := s.Broker.Stats()
	s.put("build_info", 1, s.Program, s.Version)
	s.put("healthy", boolValue(s.Healthy()))
	s.put("client_connections", float64(st.Connections))
	s.put("client_connections_total", float64(st.TotalConns))
	conns := s.Broker.ConnsByType()
	s.put("websocket_connections", float64(conns[broker.ConnWebSocket]+conns[broker.ConnMQTTWS]))
	s.put("subscriptions", float64(max(st.Subscriptions-st.Internal, 0)))
	s.put("messages_total", float64(st.InMsgs), "in")
	s.put("messages_total", float64(st.OutMsgs), "out")
	s.put("message_bytes_total", float64(st.InBytes), "in")
	s.put("message_bytes_total", float64(st.OutBytes), "out")
	s.put("slow_consumers_total", float64(st.SlowConsumers))
	s.put("stale_connections_total", float64(st.StaleConns))
	s.put("publisher_stalls_total", float64(st.Stalls))
	s.put("authentication_errors_total", float64(st.AuthErrors))
	s.put("protocol_errors_total", float64(st.ProtoErrors))
}

// problems reports the verdict of `status --check`.
func (s *scrape) problems(st *admin.Status) {
	bySeverity := map[bool]float64{}
	for _, t := range st.Troubles() {
		bySeverity[t.Severe]++
	}
	s.put("problems", bySeverity[true], "severe")
	s.put("problems", bySeverity[false], "other")
	s.put("config_reload_failed", boolValue(st.Refused != nil))
	s.conditions(st.Conditions)
	first := map[string]time.Time{} // a block may have several certificates
	for _, e := range st.Expiries {
		if e.Bundled {
			continue
		}
		if at, ok := first[e.Block]; !ok || e.NotAfter.Before(at) {
			first[e.Block] = e.NotAfter
		}
	}
	for block, at := range first {
		s.put("expiry_timestamp_seconds", float64(at.Unix()), block)
	}
}

// conditions counts the conditions. The worst come first, so the limit takes the names of the least.
func (s *scrape) conditions(list health.List) {
	counts := map[[3]string]float64{}
	for _, c := range list {
		switch {
		case c.Edge == "":
		case c.Code == health.StrangerRefused: // its name is untrusted
			c.Edge = "(refused)"
		case s.Public || len(counts) >= maxEdges:
			c.Edge, c.Code = "(omitted)", c.Code.Kind().Code
		}
		counts[[3]string{string(c.Code), string(c.Severity), c.Edge}]++
	}
	for labels, n := range counts {
		s.put("condition", n, labels[:]...)
	}
}

// mqtt reports MQTT's clients and sessions.
func (s *scrape) mqtt(m *admin.MQTT) {
	s.put("mqtt_connections", float64(m.Connections))
	s.put("mqtt_sessions", float64(m.Sessions))
	s.put("mqtt_queued_messages", float64(m.Queued))
	s.put("mqtt_retained_messages", float64(m.Retained))
	s.put("mqtt_held_messages", float64(m.Held))
	s.put("mqtt_refused_total", float64(m.Refused))
	for cause, n := range m.Dropped {
		s.put("mqtt_dropped_total", float64(n), cause)
	}
	for _, b := range m.Bridges {
		s.put("mqtt_bridge_connected", boolValue(b.Connected), b.Name)
		s.put("mqtt_bridge_waiting_messages", float64(b.Waiting), b.Name)
		s.put("mqtt_bridge_messages_total", float64(b.Sent), b.Name, "out")
		s.put("mqtt_bridge_messages_total", float64(b.Received), b.Name, "in")
	}
}

// leafNodes reports the connections to nats-servers.
func (s *scrape) leafNodes(l *admin.LeafNodes) {
	down := 0
	for _, r := range l.Remotes {
		if !r.Connected {
			down++
		}
	}
	s.put("leafnode_connections", float64(len(l.Connections)))
	s.put("leafnode_connections_total", float64(l.Total))
	s.put("leafnode_remotes_down", float64(down))
	s.put("leafnode_messages_total", float64(l.InMsgs), "in")
	s.put("leafnode_messages_total", float64(l.OutMsgs), "out")
	s.put("leafnode_message_bytes_total", float64(l.InBytes), "in")
	s.put("leafnode_message_bytes_total", float64(l.OutBytes), "out")
	for cause, n := range l.Failures {
		s.put("leafnode_failures_total", float64(n), cause)
	}
	for cause, n := range l.Dropped {
		s.put("leafnode_dropped_messages_total", float64(n), cause)
	}
}

// jetstream reports the store, its streams and their consumers.
func (s *scrape) jetstream() {
	st, space := s.Engine.Stats(), s.Engine.Space()
	if space.Free >= 0 {
		s.put("store_free_bytes", float64(space.Free))
	}
	s.put("store_full", boolValue(space.Full || s.Engine.ExceededLimit() != ""))
	s.put("log_bytes", float64(st.WALBytes))
	s.put("log_records_total", float64(st.WAL.Records))
	s.put("log_written_bytes_total", float64(st.WAL.Bytes))
	s.put("log_syncs_total", float64(st.WAL.Syncs))
	s.put("log_last_sync_seconds", st.WAL.LastSync.Seconds())
	s.put("log_stall_seconds", st.WAL.Stall.Current.Seconds())
	s.put("damaged_messages_total", float64(s.Engine.Damage().LostMsgs))

	streams, down := s.Engine.Streams(), s.Engine.OfflineStreams()
	s.put("streams", float64(len(streams)+len(down)))
	left, consumers := 0, 0
	for _, d := range down[:min(len(down), maxStreams)] {
		s.put("stream_up", 0, d.Account, d.Name)
	}
	room := maxStreams - min(len(down), maxStreams)
	for _, stream := range streams[:min(len(streams), room)] {
		account, name, state := stream.Account(), stream.Name(), stream.DurableState()
		s.put("stream_up", 1, account, name)
		s.put("stream_messages", float64(state.Msgs), account, name)
		s.put("stream_bytes", float64(state.Bytes), account, name)
		s.put("stream_last_sequence", float64(state.Last), account, name)
		damaged, _ := stream.Damaged()
		s.put("stream_damaged_messages_total", float64(damaged), account, name)
		if stream.Leading() && stream.SharedConfig().Import == nil { // imports have metrics of their own
			s.copies(account, name, stream.Copies())
		}
		n := stream.NumConsumers()
		if n == 0 || !stream.Leading() { // only the stream's leader reports consumers, since only it counts their pending messages
			continue
		}
		if consumers+n > maxConsumers {
			left += n
			continue
		}
		consumers += n
		for _, c := range stream.ConsumerInfos() {
			s.put("consumer_pending_messages", float64(c.NumPending), account, name, c.Name)
			s.put("consumer_unacknowledged_messages", float64(c.NumAckPending), account, name, c.Name)
			s.put("consumer_redelivered_messages", float64(c.NumRedelivered), account, name, c.Name)
		}
	}
	s.put("omitted", float64(max(len(streams)+len(down)-maxStreams, 0)), "stream")
	s.put("omitted", float64(left), "consumer")
}

// fleet reports the edges: all of them at a hub, and itself at an edge.
func (s *scrape) fleet(r *fleet.Report) {
	states := make(map[fleet.State]int)
	for i := range r.Edges {
		states[r.Edges[i].State]++
	}
	for _, state := range []fleet.State{fleet.InStep, fleet.Behind, fleet.Silent, fleet.Check, fleet.Awaited, fleet.Closed, fleet.Revoked} {
		s.put("edges", float64(states[state]), string(state))
	}
	if r.Rollout != nil {
		s.rollout(r.Rollout)
	}
	if s.Public {
		s.put("omitted", float64(len(r.Edges)), "edge")
		return
	}
	names, reported := make(map[string]int), make(map[string]bool)
	for i := range r.Edges {
		names[r.Edges[i].Name]++
	}
	for i := range r.Edges[:min(len(r.Edges), maxEdges)] { // the edges are sorted worst first, so the limit omits the healthiest
		e := &r.Edges[i]
		if !e.Revoked.IsZero() && len(e.Completeness) == 0 || e.BadLogin {
			continue // edges whose login failed get no time series, and revoked edges only those of their completeness logs
		}
		name := e.Name
		if e.Stranger { // the name of an edge that never logged in is untrusted, and must not become a label, because labels appear in alerts
			name = "(refused)"
		} else if names[name] > 1 { // several edges share this name, so give each a distinct label that does not depend on their order
			name = fmt.Sprintf("%s (%s)", name, strings.TrimSuffix(e.ID+" "+e.Account, " "))
		}
		if !reported[name] { // no two series may have the same labels
			reported[name] = true
			s.periods(e, name)
			if e.Revoked.IsZero() {
				s.edge(r, e, name)
				s.below(e.Below, name)
			}
		}
	}
	s.put("omitted", float64(max(len(r.Edges)-maxEdges, 0)), "edge")
}

// rollout reports the latest upgrade. It omits the pattern, which may be an edge's name.
func (s *scrape) rollout(r *fleet.Rollout) {
	s.put("rollout_state", 1, r.Version, string(r.State))
	s.put("rollout_needs_attention", boolValue(r.Trouble != ""), r.Version)
	for state, n := range map[string]int{"done": r.Done, "trying": r.Trying, "waiting": r.Waiting, "failed": r.Failed, "refused": r.Refused, "unable": r.Unable} {
		s.put("rollout_edges", float64(n), r.Version, state)
	}
}

func (s *scrape) edge(r *fleet.Report, e *fleet.Edge, name string) {
	s.put("edge_up", boolValue(e.Online), name)
	s.put("edge_closed", boolValue(e.Paused || e.State == fleet.Closed), name)
	s.put("edge_needs_attention", boolValue(e.Act), name)
	if !e.Seen.IsZero() {
		s.put("edge_last_seen_timestamp_seconds", float64(e.Seen.UnixMilli())/1000, name)
	}
	if e.Online {
		s.put("edge_round_trip_seconds", e.RTT.Seconds(), name)
		s.put("edge_clock_offset_seconds", e.Clock.Seconds(), name)
	}
	if e.Version != "" && !e.Stranger {
		s.put("edge_version", 1, name, e.Version)
	}
	if r.Here == "" && !e.Stranger {
		s.put("edge_crashes", float64(e.RecentCrashes(r.Time)), name)
	}
	if e.Online && e.Transport != "" {
		s.put("edge_carrier", 1, name, e.Transport)
	}
	if e.Disk.Free >= 0 {
		s.put("edge_store_free_bytes", float64(e.Disk.Free), name)
	}
	s.put("edge_store_full", boolValue(e.Disk.Full || e.Disk.Limit != ""), name)
	if p := e.Plan; p != nil {
		s.put("edge_plan_applied", boolValue(p.State == plan.Applied && len(p.Refused) == 0), name)
	}
	if e.BytesSent > 0 {
		s.put("edge_link_bytes_total", float64(e.BytesSent), name, "up")
		s.put("edge_link_bytes_total", float64(e.BytesReceived), name, "down")
	}
	if b := e.Budget; b != nil && b.Monthly > 0 {
		s.put("edge_budget_used_ratio", float64(b.Used)/float64(b.Monthly), name)
	}
	s.live(e.Live, name)
	s.imports(r, e, name)
	type route struct{ stream, to string }
	reported := make(map[route]bool)
	for i := range e.Exports {
		x := &e.Exports[i]
		if reported[route{x.Stream, x.To}] {
			continue // skip a duplicate series: an export of another account has the same labels
		}
		reported[route{x.Stream, x.To}] = true
		lag := 0.0
		if x.Waiting > 0 && !x.Oldest.IsZero() {
			lag = max(r.Time.Sub(x.Oldest).Seconds(), 0)
		}
		s.ledger(x.Counts(), name, x.Stream, x.To)
		if x.Raw() {
			s.readings(x.Counts().Readings, name, x.Stream, x.To)
		}
		s.put("export_waiting_bytes", float64(x.WaitingBytes), name, x.Stream, x.To)
		s.put("export_lag_seconds", lag, name, x.Stream, x.To)
		s.put("export_paused", boolValue(x.Paused != ""), name, x.Stream, x.To)
		s.put("export_failing", boolValue(x.Error != ""), name, x.Stream, x.To)
	}
}

// imports reports an edge's imports.
func (s *scrape) imports(r *fleet.Report, e *fleet.Edge, edge string) {
	for i := range e.Imports {
		if im := &e.Imports[i]; e.Import(im.Stream) == im && !im.Removed { // no two series may have the same labels
			s.put("import_lag_seconds", im.Lag(r.Time).Seconds(), edge, im.Stream)
			s.put("import_paused", boolValue(im.Paused != ""), edge, im.Stream)
			s.put("import_failing", boolValue(im.Error != ""), edge, im.Stream)
		}
	}
}

// live reports the message counts of an edge's live subjects, summed by direction. The subjects are
// not used as labels, because an edge can have hundreds.
func (s *scrape) live(entries []fleet.Live, edge string) {
	if len(entries) == 0 {
		return
	}
	msgs, dropped, refused := map[string]float64{}, map[string]float64{}, 0.0
	for i := range entries {
		l := &entries[i]
		direction := cmp.Or(l.Direction, "replies")
		msgs[direction] += float64(l.Msgs)
		dropped[direction] += float64(l.Dropped)
		refused += boolValue(l.Refused != "")
	}
	for _, direction := range []string{"up", "down", "broadcast", "replies"} {
		if n, ok := msgs[direction]; ok {
			s.put("edge_live_messages_total", n, edge, direction)
			s.put("edge_live_dropped_total", dropped[direction], edge, direction)
		}
	}
	s.put("edge_live_refused_entries", refused, edge)
}

// readings reports what a rule has made of its readings.
func (s *scrape) readings(r fleet.Readings, edge, stream, to string) {
	for _, o := range r.Outcomes() {
		s.put("export_readings", float64(o.Msgs), edge, stream, to, o.Name)
	}
	s.put("export_late_readings_total", float64(r.Late), edge, stream, to)
	s.put("export_partial_summaries_total", float64(r.Partial), edge, stream, to)
}

func (s *scrape) ledger(l fleet.Ledger, edge, stream, to string) {
	lost := l.Lost.Total()
	s.put("export_acknowledged_messages", float64(l.Acknowledged()), edge, stream, to)
	s.put("export_stored_messages", float64(l.Stored), edge, stream, to)
	s.put("export_waiting_messages", float64(l.Waiting), edge, stream, to)
	s.put("export_lost_messages_total", float64(lost.Msgs), edge, stream, to)
	s.put("export_losses_unknown", boolValue(lost.Unknown), edge, stream, to)
	s.put("export_refused_messages_total", float64(l.Refused.Msgs), edge, stream, to)
	if l.Repeated > 0 {
		s.put("export_repeated_messages_total", float64(l.Repeated), edge, stream, to)
	}
	s.put("export_surplus_messages", float64(l.PossibleDuplicates.Msgs), edge, stream, to)
	s.put("export_stale_keys_total", float64(l.Stale.Msgs), edge, stream, to)
	for cause, c := range l.Lost {
		if c.Msgs > 0 {
			s.put("export_losses_total", float64(c.Msgs), edge, stream, to, fleet.Cause(cause).String())
		}
	}
}

// copies reports the metrics of a stream's mirror or sources. Sources with the same origin stream
// are summed, because their time series would have the same labels.
func (s *scrape) copies(account, stream string, list []jetstream.CopyStatus) {
	lag, failing := map[string]float64{}, map[string]float64{}
	missed, skipped := map[string]uint64{}, map[string]uint64{}
	for i := range list {
		origin := list[i].Label()
		missed[origin] += list[i].Missed
		skipped[origin] += list[i].Position.Skipped
		lag[origin] += float64(list[i].Lag)
		if list[i].Error != nil {
			failing[origin] = 1
		}
	}
	for _, origin := range slices.Sorted(maps.Keys(lag)) {
		s.put("copy_lag_messages", lag[origin], account, stream, origin)
		s.put("copy_missed_messages_total", float64(missed[origin]), account, stream, origin)
		s.put("copy_skipped_messages_total", float64(skipped[origin]), account, stream, origin)
		s.put("copy_failing", failing[origin], account, stream, origin)
	}
}
