package metrics

// definition is a metric without its prefix. Those whose names end in _total count, all others
// go up and down.
type definition struct{ name, labels, help string }

var definitions = []definition{
	{"build_info", "program version", "The program that runs; always 1."},
	{"healthy", "", "1 if clients and all streams are served, as /healthz says."},
	{"config_reload_failed", "", "1 if the last reload of the configuration was refused."},

	{"client_connections", "", "Clients that are connected."},
	{"client_connections_total", "", "Clients that have connected."},
	{"subscriptions", "", "Subscriptions of clients."},
	{"messages_total", "direction", "Messages from clients (in) and to them (out)."},
	{"message_bytes_total", "direction", "Octets of header and data of messages from clients (in) and to them (out)."},
	{"slow_consumers_total", "", "Clients that were cut off because they did not keep up."},
	{"stale_connections_total", "", "Clients that were cut off because they did not answer."},
	{"publisher_stalls_total", "", "Times that a publisher was held back for a slow subscriber."},
	{"authentication_errors_total", "", "Clients that were not let in."},
	{"protocol_errors_total", "", "Clients that were cut off because of what they sent."},

	{"store_free_bytes", "", "Room on the store's file system."},
	{"store_full", "", "1 while messages are refused for want of room."},
	{"log_bytes", "", "Records in the write-ahead log that are not in streams' files yet."},
	{"log_records_total", "", "Records written to the log."},
	{"log_written_bytes_total", "", "Octets written to the log."},
	{"log_syncs_total", "", "Times that the log was synced to disk."},
	{"log_last_sync_seconds", "", "How long the last sync took."},
	{"log_stall_seconds", "", "For how long the disk has not answered; 0 if it does."},
	{"damaged_messages_total", "", "Messages that damage to files has taken since the start."},

	{"streams", "", "Streams, those out of service included."},
	{"stream_up", "account stream", "1 if the stream is served, 0 if its files are damaged."},
	{"stream_messages", "account stream", "Messages that the stream holds."},
	{"stream_bytes", "account stream", "Octets that the stream holds."},
	{"stream_last_sequence", "account stream", "Sequence of the stream's last message; its rate is how fast messages come."},
	{"consumer_pending_messages", "account stream consumer", "Messages that the consumer has not been sent yet."},
	{"consumer_unacknowledged_messages", "account stream consumer", "Messages that were sent and wait for an acknowledgement."},
	{"consumer_redelivered_messages", "account stream consumer", "Of these, messages that were sent more than once."},

	{"cluster_routes", "", "Other nodes that are connected."},
	{"cluster_dropped_messages_total", "", "Messages that were dropped on routes to other nodes."},
	{"cluster_node_up", "node", "1 if this node reaches that member of the cluster."},
	{"cluster_has_leader", "", "1 if the meta group has a leader, so that streams can be created and changed."},
	{"cluster_log_bytes", "", "Size of the log that this node's replicas share."},
	{"cluster_log_syncs_total", "", "Times that the replicas' log was synced to disk."},
	{"cluster_led_streams", "", "Streams that this node leads."},
	{"cluster_leaderless_streams", "", "Streams of the cluster that have no leader and refuse messages."},
	{"cluster_under_replicated_streams", "", "Streams of the cluster that are served with fewer current replicas than configured."},
	{"replica_lag_entries", "account stream node", "Committed log entries that a replica lacks; reported by the stream's leader."},
	{"gateway_up", "gateway", "1 if this node is connected to that cluster."},
	{"gateway_sent_bytes_total", "gateway", "Octets sent to that cluster."},
	{"gateway_dropped_messages_total", "gateway", "Messages for that cluster that were dropped."},

	{"edges", "state", "Edges by how they fare: step, behind, silent, check, awaited, revoked."},
	{"edge_up", "edge", "1 if edge and hub are connected."},
	{"edge_needs_attention", "edge", "1 if somebody has to do something; the page and the status say what."},
	{"edge_last_seen_timestamp_seconds", "edge", "When the edge was heard of last."},
	{"edge_round_trip_seconds", "edge", "Round trip between edge and hub."},
	{"edge_clock_offset_seconds", "edge", "How far the edge's clock is ahead of the hub's."},
	{"edge_store_free_bytes", "edge", "Room on the file system of the edge's store."},
	{"edge_store_full", "edge", "1 while the edge refuses messages for want of room."},
	{"export_waiting_messages", "edge stream to", "Messages that are not at the hub yet."},
	{"export_waiting_bytes", "edge stream to", "Octets that are not at the hub yet."},
	{"export_lag_seconds", "edge stream to", "Age of the oldest message that is not at the hub yet; 0 if all are."},
	{"export_lost_messages_total", "edge stream to", "Messages that limits or damage took at the edge, or that the hub's stream rejected."},
	{"export_failing", "edge stream to", "1 if an error keeps the export from going on."},

	{"omitted", "kind", "Streams, consumers and edges without series of their own: there are too many, or (edges) the scrape has no login."},
}
