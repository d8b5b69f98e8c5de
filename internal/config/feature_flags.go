package config

// featureFlagsIgnored maps nats-server's feature flags that have no effect in Petiole to the reason.
var featureFlagsIgnored = map[string]string{
	"js_api_reply_v2":      "it concerns nats-server's own requests",
	"js_raft_delete_range": "it concerns nats-server's own replication",
	"js_snapshot_sources":  "it concerns nats-server's own replication",
}

// featureFlags decodes the block feature_flags.
func (c *Config) featureFlags(d *decoder, v value, _ string) {
	longAcks := key{names: []string{"js_ack_fc_v2"}, accepts: "true or false", set: boolKey(&c.JetStream.LongAcks)}
	d.block(v, append(ignored(featureFlagsIgnored), longAcks))
}
