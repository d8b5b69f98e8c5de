package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// natsServerKeys lists the keys of nats-server v2.15.4 by block. where is a template of the block,
// with %s for a key and its value.
var natsServerKeys = []struct{ where, keys string }{
	{"%s", `listen client_advertise port server_name host net debug trace trace_verbose trace_headers logtime logtime_utc
		mappings maps disable_sublist_cache no_sublist_cache accounts default_sentinel authorization http https http_port
		monitor_port https_port http_base_path cluster gateway leaf leafnodes store_dir storedir jetstream logfile log_file
		logfile_size_limit log_size_limit logfile_max_num log_max_num syslog remote_syslog pidfile pid_file ports_file_dir
		prof_port prof_block_rate max_control_line max_payload max_pending proxy_protocol max_connections max_conn
		max_traced_msg_len max_subscriptions max_subs max_sub_tokens max_subscription_tokens ping_interval ping_max tls ocsp
		allow_non_tls write_deadline write_timeout lame_duck_duration lame_duck_grace_period operator operators roots root
		root_operators root_operator resolver account_resolver accounts_resolver resolver_tls resolver_preload
		resolver_pinned_accounts no_auth_user system_account system no_system_account no_system no_sys_acc no_header_support
		trusted trusted_keys connect_error_reports reconnect_error_reports websocket ws mqtt server_tags server_metadata
		feature_flags default_js_domain ocsp_cache no_fast_producer_stall max_closed_clients proxies max_connect_line allowed_algorithms`},
	{"feature_flags { %s }", `js_ack_fc_v2 js_api_reply_v2 js_raft_delete_range js_snapshot_sources`},
	{"cluster { %s }", `name listen port host net authorization routes cluster_advertise advertise no_advertise connect_retries connect_backoff
		permissions pool_size accounts compression ping_interval ping_max write_deadline write_timeout tls`},
	{"gateway { name: east, %s }", `listen port host net authorization tls advertise connect_retries connect_backoff gateways reject_unknown
		reject_unknown_cluster write_deadline write_timeout ping_interval ping_max`},
	{"gateway { name: east, gateways: [ { %s } ] }", `name tls url urls`},
	{"websocket { %s }", `listen port host net advertise no_tls tls same_origin allowed_origins allowed_origin allow_origins allow_origin origins
		origin handshake_timeout compress compression authorization authentication jwt_cookie user_cookie pass_cookie token_cookie no_auth_user
		headers ping_interval`},
	{"mqtt { port: 1883, %s }", `listen host net tls authorization authentication no_auth_user ack_wait ackwait js_api_timeout api_timeout
		max_ack_pending max_pending max_inflight js_domain stream_replicas consumer_replicas consumer_memory_storage
		consumer_inactive_threshold consumer_auto_cleanup reject_qos2_publish downgrade_qos2_subscribe`},
	{"leafnodes { %s }", `listen port host net authorization remotes reconnect reconnect_delay reconnect_interval dial_timeout tls
		leafnode_advertise advertise no_advertise min_version minimum_version compression isolate_leafnode_interest isolate write_deadline write_timeout
		ping_interval ping_max`},
	{"leafnodes { authorization { %s } }", `user username pass password nkey timeout users account proxy_required`},
	{"leafnodes { remotes: [ { urls: a, %s } ] }", `no_randomize dont_randomize url account local creds credentials nkey seed tls hub deny_imports
		deny_import deny_exports deny_export ws_compress ws_compression websocket_compress websocket_compression ws_no_masking websocket_no_masking
		jetstream_cluster_migrate js_cluster_migrate isolate_leafnode_interest isolate request_isolation compression first_info_timeout dial_timeout
		disabled proxy ignore_discovered_servers`},
	{"leafnodes { remotes: [ { url: a, proxy { %s } } ] }", `url username password timeout tls`},
	{"websocket { authorization { %s } }", `user username pass password token timeout`},
	{"jetstream { %s }", `strict store store_dir storedir sync sync_interval max_memory_store max_mem_store max_mem max_file_store
		max_file domain enable enabled key ek encryption_key prev_key prev_ek prev_encryption_key cipher extension_hint limits tpm
		unique_tag max_outstanding_catchup max_buffered_size max_buffered_msgs request_queue_limit info_queue_limit meta_compact
		meta_compact_size meta_compact_sync max_concurrent_io`},
	{"authorization { %s }", `user username pass password token timeout users default_permission default_permissions permissions
		auth_callout auth_hook proxy_required`},
	{"authorization { auth_callout { %s } }", `issuer account acc auth_users users xkey key allowed_accounts`},
	{"authorization { users: [ { %s } ] }", `nkey user username pass password permission permissions authorization
		allowed_connection_types connection_types clients proxy_required`},
	{"accounts { A { %s } }", `nkey imports exports jetstream users default_permissions mappings maps limits msg_trace trace_dest`},
	{"accounts { A { exports: [ { %s } ] } }", `stream service response response_type threshold response_threshold response_max_time
		response_time accounts latency account_token_position allow_trace`},
	{"accounts { A { imports: [ { %s } ] } }", `stream service prefix to share allow_trace`},
	{"jetstream: true, accounts { A { jetstream { %s } } }", `max_memory max_mem mem memory max_store max_file max_disk store disk max_streams streams
		max_consumers consumers max_bytes_required max_stream_bytes max_bytes mem_max_stream_bytes memory_max_stream_bytes
		disk_max_stream_bytes store_max_stream_bytes max_ack_pending cluster_traffic`},
	{"accounts { A { limits { %s } } }", `max_connections max_conn max_subscriptions max_subs max_payload max_pay max_leafnodes max_leafs`},
	{"authorization { default_permissions { %s } }", `pub publish import sub subscribe export publish_allow_responses allow_responses`},
	{"authorization { default_permissions { allow_responses { %s } } }", `max max_msgs max_messages max_responses expires expiration ttl`},
	{"tls { %s }", `cert_file key_file ca_file insecure verify verify_and_map verify_cert_and_check_known_urls
		allow_insecure_cipher_suites cipher_suites curve_preferences timeout connection_rate_limit pinned_certs cert_store
		cert_match_by cert_match ca_certs_match handshake_first first immediate cert_match_skip_invalid ocsp_peer certs certificates
		min_version`},
}

// TestEveryKeyOfNatsServer checks that each key is accepted, ignored with a warning, or refused by
// name with a remedy. None may be unknown or silently ignored.
func TestEveryKeyOfNatsServer(t *testing.T) {
	counts := make(map[string]int)
	for _, block := range natsServerKeys {
		for key := range strings.FieldsSeq(block.keys) {
			// No key accepts this value, so even a supported key produces a message.
			path := write(t, "x.conf", fmt.Sprintf(block.where, key+": [ { not_a_value_of_any_key: [ 1 ] } ]"))
			program := Edge
			if strings.HasPrefix(block.where, "cluster") || strings.HasPrefix(block.where, "gateway") {
				program = Hub
			}
			cfg, err := Load(path, program)
			var e *Error
			switch {
			case err == nil && len(cfg.Warnings) == 1 && strings.HasSuffix(cfg.Warnings[0].Key, key) && cfg.Warnings[0].Line == 1 && cfg.Warnings[0].Remedy != "":
				counts["ignored"]++
				continue
			case !errors.As(err, &e):
				t.Errorf("%s: %v is accepted without a word", fmt.Sprintf(block.where, key), err)
				continue
			}
			text := err.Error()
			switch {
			case strings.Contains(text, key+": unknown key"):
				t.Errorf("%s is not known", fmt.Sprintf(block.where, key))
			case strings.Contains(text, ": not supported yet; "):
				counts["refused"]++
			default:
				counts["taken"]++
			}
		}
	}
	t.Logf("%v", counts)
	for _, kind := range []string{"taken", "refused", "ignored"} {
		if counts[kind] < 10 {
			t.Errorf("%d keys are %s: the test is wrong", counts[kind], kind)
		}
	}
}
