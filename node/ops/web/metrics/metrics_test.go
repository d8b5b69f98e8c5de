package metrics_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/testkit/sample"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/ops/web/metrics"
	"petiole/sync/link"
)

// source returns a server with a stream, a consumer and a made-up fleet.
func source(t *testing.T) *metrics.Inputs {
	t.Helper()
	cfg := config.Default()
	cfg.Host, cfg.Port = "127.0.0.1", -1
	cfg.JetStream.Enabled, cfg.JetStream.StoreDir = true, t.TempDir()
	n, err := node.Start(node.Program{Program: config.Hub}, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.Timeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	st, err := js.CreateStream(t.Context(), jetstream.StreamConfig{
		Name: "SALES", Subjects: []string{"pos.>"},
		Sources: []*jetstream.StreamSource{{Name: "ABSENT", FilterSubject: "a"}, {Name: "ABSENT", FilterSubject: "b"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := st.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "OFFICE"}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := js.Publish(t.Context(), "pos.1", []byte("1 €")); err != nil {
			t.Fatal(err)
		}
	}
	edges := sample.New("usual")
	return &metrics.Inputs{
		Program: "hub", Version: "1", Broker: n.Broker, Engine: n.Engine, Healthy: func() bool { return true },
		Fleet: func() (fleet.Report, bool) {
			r, ok := edges.Report(sample.Start)
			r.Edges[0].Budget, r.Edges[0].BytesSent = &fleet.Budget{Monthly: 4e6, Used: 1e6}, 600_000
			r.Edges[0].Below = &fleet.Below{}
			readings := fleet.Export{Stream: "RAW_T", To: "T/raw", Ledger: &fleet.Ledger{Stored: 9, Repeated: 1, Readings: fleet.Readings{Summarised: 9, Late: 3, Partial: 2}}}
			r.Edges[0].Exports = append([]fleet.Export{readings}, r.Edges[0].Exports...)
			r.Edges[0].Completeness = []fleet.Completeness{{Stream: "SALES", Through: sample.Start}}
			r.Rollout = sample.Rollout(r.Edges)
			return r, ok
		},
		Status: func() (st admin.Status) {
			st.Orders = []fleet.Orders{{Stream: "A", Known: true, Open: 5, Undelivered: 2}, {Stream: "UNKNOWN"}}
			st.Sinks = []fleet.Sink{{Name: "SALES", Committed: sample.Start, Waiting: 1450, Lag: 180, Error: "connection refused"}}
			st.MQTT = &admin.MQTT{Queued: 5, Dropped: map[string]uint64{"denied": 2}}
			st.MQTT.Bridges = []fleet.Bridge{{Name: "main", Connected: true, Waiting: 7, Sent: 3, Received: 1}}
			st.LeafNodes = &admin.LeafNodes{Dropped: map[string]uint64{"denied": 1}, Failures: map[string]uint64{"loop": 1}}
			st.Conditions = health.List{health.SinkFailing.Plain(), health.SinkFailing.Plain()}
			st.Expiries = []admin.Expiry{{Block: "tls", NotAfter: time.Unix(900, 0)}, {Block: "tls", NotAfter: time.Unix(700, 0)}}
			self := n.Broker.Name()
			st.Cluster = &admin.Cluster{}
			st.Gateways = &admin.Gateways{Outbound: []admin.GatewayConn{{Cluster: "west", Dropped: 4}}}
			st.Replication = &admin.Replication{Members: []admin.Member{{Name: self, Online: true}}, Streams: []admin.Group{
				{Name: "SALES", Leader: self, Wanted: 3, Replicas: []admin.Replica{{Node: "b", State: admin.ReplicaBehind, Lag: 7, Copied: 10, CopyBytes: 40}}},
				{Name: "WELL", Leader: "b", Wanted: 1, Replicas: []admin.Replica{{Node: "b", State: admin.ReplicaCurrent}}},
				{Name: "DOWN", Wanted: 3},
			}}
			st.Replication.Log = admin.ReplicaLog{Bytes: 900, Syncs: 12}
			return st
		},
	}
}

func registry(src *metrics.Inputs) *prometheus.Registry {
	reg := prometheus.NewPedanticRegistry()
	reg.MustRegister(metrics.NewCollector(func() (*metrics.Inputs, error) { return src, nil }))
	return reg
}

// gather returns the values of each metric, by name.
func gather(t *testing.T, src *metrics.Inputs) map[string][]float64 {
	t.Helper()
	all, err := registry(src).Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string][]float64)
	for _, family := range all {
		for _, m := range family.GetMetric() {
			values[family.GetName()] = append(values[family.GetName()], m.GetGauge().GetValue()+m.GetCounter().GetValue())
		}
	}
	return values
}

// Every defined metric is reported, and the dashboard and the alert rules use no others.
func TestMetrics(t *testing.T) {
	src := source(t)
	got := gather(t, src)
	families, err := registry(src).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		// Lint only one series per metric. The linter's search for duplicates takes quadratic time,
		// and Gather has already refused duplicates.
		family.Metric = family.Metric[:1]
	}
	if problems, err := promlint.NewWithMetricFamilies(families).Lint(); err != nil || len(problems) > 0 {
		t.Error(problems, err)
	}
	for name, want := range map[string]float64{
		"petiole_rollout_needs_attention": 1, "petiole_healthy": 1, "petiole_client_connections": 1, "petiole_streams": 1, "petiole_stream_messages": 3, "petiole_stream_last_sequence": 3,
		"petiole_consumer_pending_messages": 3, "petiole_config_reload_failed": 0, "petiole_store_full": 0, "petiole_copy_lag_messages": 0,
		"petiole_condition": 2, "petiole_expiry_timestamp_seconds": 700,
		"petiole_orders_open": 5, "petiole_orders_undelivered": 2,
		"petiole_copy_missed_messages_total": 0, "petiole_copy_skipped_messages_total": 0,
		"petiole_sink_waiting_messages": 1450, "petiole_sink_lag_seconds": 180, "petiole_sink_failing": 1, "petiole_sink_overdue": 0,
		"petiole_edge_budget_used_ratio": 0.25, "petiole_export_late_readings_total": 3, "petiole_export_partial_summaries_total": 2,
		"petiole_mqtt_queued_messages": 5, "petiole_mqtt_dropped_total": 2, "petiole_cluster_log_bytes": 900, "petiole_cluster_log_syncs_total": 12,
		"petiole_mqtt_bridge_connected": 1, "petiole_mqtt_bridge_waiting_messages": 7,
		"petiole_replica_copy_remaining_bytes": 30, "petiole_cluster_has_leader": 0, "petiole_cluster_led_streams": 1, "petiole_cluster_leaderless_streams": 1,
		"petiole_cluster_under_replicated_streams": 1, "petiole_replica_lag_entries": 7, "petiole_gateway_dropped_messages_total": 4,
	} {
		if v := got[name]; len(v) != 1 || v[0] != want {
			t.Errorf("%s is %v, want %v", name, v, want)
		}
	}
	r, _ := src.Fleet()
	silent := 0
	for i := range r.Edges {
		if !r.Edges[i].Online && r.Edges[i].Revoked.IsZero() {
			silent++
		}
	}
	for _, up := range got["petiole_edge_up"] {
		silent -= int(1 - up)
	}
	if silent != 0 || len(got["petiole_edge_up"]) < 2 {
		t.Errorf("%d edges more are silent than the metrics say, of %d", silent, len(r.Edges))
	}
	descs := make(chan *prometheus.Desc, 1000)
	metrics.NewCollector(nil).Describe(descs)
	close(descs)
	for d := range descs {
		if name := regexp.MustCompile(`fqName: "(\w+)"`).FindStringSubmatch(d.String())[1]; len(got[name]) == 0 {
			t.Errorf("%s is defined, and not told", name)
		}
	}
	for _, file := range []string{"dashboard.json", "alerts.yml"} {
		text, err := os.ReadFile(filepath.Join("..", "..", "..", "..", "configs", "grafana", file))
		if err != nil {
			t.Fatal(err)
		}
		if filepath.Ext(file) == ".json" && !json.Valid(text) {
			t.Errorf("%s is no JSON", file)
		}
		names := regexp.MustCompile(`\bpetiole_\w+`).FindAllString(string(text), -1)
		for name := range got {
			if file == "alerts.yml" && (strings.HasSuffix(name, "_needs_attention") || name == "petiole_condition") && !strings.Contains(string(text), name) {
				t.Errorf("no alert rule uses %s", name)
			}
		}
		if len(names) < 10 {
			t.Errorf("%s names %d metrics: the test is wrong", file, len(names))
		}
		for _, name := range names {
			if len(got[name]) == 0 {
				t.Errorf("%s names %s, which does not exist", file, name)
			}
		}
	}
}

// Edges that share a name keep the labels of their time series when their order in the report
// changes.
func TestNamesakes(t *testing.T) {
	src := source(t)
	edges := []fleet.Edge{{Name: "till", ID: "A", Online: true}, {Name: "till", ID: "B"}, {Name: "till", ID: "B", Account: "NORTH"}, {Name: "shop", ID: "C"}}
	edges = append(edges, fleet.Edge{Name: "x", ID: "D", Stranger: true}, fleet.Edge{Name: "y", ID: "E", Stranger: true}) // the names of edges that never logged in must not become labels
	src.Fleet = func() (fleet.Report, bool) { return fleet.Report{Edges: edges}, true }
	up := func() string {
		all, err := registry(src).Gather()
		if err != nil {
			t.Fatal(err)
		}
		text := ""
		for _, family := range all {
			for _, m := range family.GetMetric() {
				if family.GetName() == "petiole_edge_up" {
					text += fmt.Sprintf("%s: %v\n", m.GetLabel()[0].GetValue(), m.GetGauge().GetValue())
				}
			}
		}
		return text
	}
	const want = "(refused): 0\nshop: 0\ntill (A): 1\ntill (B NORTH): 0\ntill (B): 0\n"
	for range edges {
		if got := up(); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		edges = append(edges[1:], edges[0])
	}
}

// The size of a scrape is bounded however many edges there are, and it works if edges share a name.
func TestManyEdges(t *testing.T) {
	src := source(t)
	const edges = 5003
	src.Fleet = func() (fleet.Report, bool) {
		r := fleet.Report{Edges: make([]fleet.Edge, edges)}
		for i := range r.Edges {
			r.Edges[i] = fleet.Edge{Name: "till\xff", ID: string(rune('A' + i)), Exports: []fleet.Export{{Stream: "A", To: "B"}, {Stream: "A", To: "B"}}}
		}
		return r, true
	}
	got := gather(t, src)
	if n := len(got["petiole_edge_up"]); n != 5000 || len(got["petiole_export_waiting_messages"]) != n {
		t.Errorf("%d edges are told of", n)
	}
	if left := got["petiole_omitted"]; len(left) != 3 || left[0]+left[1]+left[2] != edges-5000 {
		t.Errorf("left out: %v", left)
	}
}

// The alert rules see whatever fails `status --check`.
func TestProblemsAreThoseOfTheCheck(t *testing.T) {
	src := source(t)
	for _, c := range []struct {
		st   admin.Status
		want []float64 // other, severe
	}{
		{admin.Status{}, []float64{0, 0}},
		{admin.Status{MQTT: &admin.MQTT{Loss: &fleet.MQTTLoss{Msgs: 45, Last: time.Now()}}}, []float64{1, 0}},
		{admin.Status{LeafNodes: &admin.LeafNodes{Remotes: make([]admin.LeafRemote, 2)}, Edges: &link.HubStatus{Down: "it does not listen"}}, []float64{2, 1}},
	} {
		c.st.Conditions = c.st.PartConditions()
		src.Status = func() admin.Status { return c.st }
		if got := gather(t, src)["petiole_problems"]; !slices.Equal(got, c.want) {
			t.Errorf("got %v, want %v for %v", got, c.want, c.st.Troubles())
		}
	}
}
