package config

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/topic"
)

// DefaultMQTTTimeout is the time that an MQTT client has for its TLS handshake, and for CONNECT. Small devices on
// mobile lines need more than NATS clients.
const DefaultMQTTTimeout = 10 * time.Second

// MQTT configures the port for MQTT clients, and their limits. A zero limit means its default.
type MQTT struct {
	ClientPort
	PlainHost string // plain_listen: a second port, without TLS
	PlainPort int    // 0: none
	Logins    MQTTLogins
	Bridges   []Bridge // see [Config.Bridges]

	AckWait         time.Duration // ack_wait: time until a QoS 1 delivery to an MQTT 3 client is sent again; 0: never
	MaxAckPending   int           // max_ack_pending: unacknowledged deliveries to one client
	ReceiveMaximum  int           // receive_maximum: unacknowledged messages from one client
	MaxTopicAliases int           // max_topic_aliases of one client; negative: none
	MaxKeepAlive    time.Duration // max_keepalive; 0: unlimited
	Timeout         time.Duration // js_api_timeout: how long a client waits for a stream or its session
	SessionExpiry   time.Duration // consumer_inactive_threshold: how long an MQTT 3 session outlives its connection; 0: for ever
	RejectQoS2      bool          // reject_qos2_publish
	DowngradeQoS2   bool          // downgrade_qos2_subscribe

	MaxSessions      int   // max_sessions of one account
	MaxQueued        int   // max_queued: messages that wait for one subscription
	MaxQueueStore    int64 // max_queue_store: bytes of one account's queue
	MaxRetainedStore int64 // max_retained_store: bytes of one account's retained messages
	Replicas         int   // stream_replicas; 0: the number of nodes, at most 3
}

// mqttIgnored maps the keys of nats-server's mqtt block that have no effect in Petiole to the reason.
var mqttIgnored = map[string]string{
	"js_domain":               "sessions are stored where their clients connect, so that an edge works without its hub",
	"consumer_replicas":       "sessions are stored with their queue; see `stream_replicas`",
	"consumer_memory_storage": "sessions are stored with their queue, on disk",
}

// mqtt decodes the mqtt block.
func (c *Config) mqtt(d *decoder, v value, _ string) {
	m := &MQTT{}
	const (
		period = `a duration such as "30s", or seconds`
		window = "a number of messages, at most 65535"
		size   = "bytes, at least 1MB"
	)
	if m.decode(d, v, DefaultMQTTTimeout, slices.Concat([]key{
		{names: []string{"ack_wait", "ackwait"}, accepts: period, set: durationKey(&m.AckWait, 0)},
		{names: []string{"max_ack_pending", "max_pending", "max_inflight"}, accepts: window, set: intKey(&m.MaxAckPending, 0, math.MaxUint16)},
		{names: []string{"receive_maximum"}, accepts: window, set: intKey(&m.ReceiveMaximum, 1, math.MaxUint16)},
		{names: []string{"max_topic_aliases"}, accepts: "a number, 0 to 65535", set: func(d *decoder, v value, accepts string) {
			intKey(&m.MaxTopicAliases, 0, math.MaxUint16)(d, v, accepts)
			if m.MaxTopicAliases == 0 {
				m.MaxTopicAliases = -1
			}
		}},
		{names: []string{"max_keepalive"}, accepts: `a duration of at least "1s"`, set: ownDurationKey(&m.MaxKeepAlive, time.Second)},
		{names: []string{"js_api_timeout", "api_timeout"}, accepts: period, set: durationKey(&m.Timeout, 0)},
		{names: []string{"consumer_inactive_threshold", "consumer_auto_cleanup"}, accepts: period, set: ownDurationKey(&m.SessionExpiry, 0)},
		{names: []string{"reject_qos2_publish"}, accepts: "true or false", set: boolKey(&m.RejectQoS2)},
		{names: []string{"downgrade_qos2_subscribe"}, accepts: "true or false", set: boolKey(&m.DowngradeQoS2)},
		{names: []string{"max_sessions"}, accepts: "a number of sessions, at least 1", set: intKey(&m.MaxSessions, 1, math.MaxInt32)},
		{names: []string{"max_queued"}, accepts: "a number of messages, at least 1", set: intKey(&m.MaxQueued, 1, math.MaxInt32)},
		{names: []string{"max_queue_store"}, accepts: size, set: intKey(&m.MaxQueueStore, 1e6, math.MaxInt64)},
		{names: []string{"max_retained_store"}, accepts: size, set: intKey(&m.MaxRetainedStore, 1e6, math.MaxInt64)},
		{names: []string{"stream_replicas"}, accepts: "1 to 5, or 0 for the number of nodes, at most 3", set: intKey(&m.Replicas, 0, 5)},
		{names: []string{"bridges"}, accepts: "a list of { url, out, in, ... }", set: m.bridges, mayBeVariable: true},
	}, m.mosquittoKeys(), ignored(mqttIgnored))) {
		c.MQTT = m
	} else if m.Port == 0 && len(m.Bridges) > 0 {
		d.fail(v, "bridges need MQTT, which is off without a port", "", `add listen: "127.0.0.1:1883"`)
	}
}

// checkMQTT validates the mqtt block against the other settings.
func (d *decoder) checkMQTT(c *Config, at func(string) value) {
	if c.MQTT == nil {
		return
	}
	d.checkMosquitto(c, at)
	d.checkBridges(c)
	d.warnWithoutTopic(at("mappings"), c.Mappings)
	for i := range c.Accounts {
		d.warnWithoutTopic(at("accounts"), c.Accounts[i].Mappings)
	}
	switch {
	case !c.JetStream.Enabled:
		d.fail(at("mqtt"), "MQTT keeps its sessions and retained messages in JetStream, which is off", "", "turn `jetstream` on")
	case c.Cluster == nil && c.MQTT.Replicas > 1:
		d.warn(at("mqtt.stream_replicas"), "has no effect", "a server without a cluster keeps one replica")
	}
}

// variableParts matches the parts of a mapping's destination that the message's subject fills.
var variableParts = lazyregexp.New(`\{\{.*?\}\}|[*>]`)

// warnWithoutTopic warns of the mappings whose messages no MQTT subscriber can get.
func (d *decoder) warnWithoutTopic(v value, list []transform.Mapping) {
	hasTopic := func(pattern string) bool {
		_, ok := topic.AppendName(nil, variableParts().ReplaceAllString(pattern, "x"))
		return ok
	}
	for _, m := range list {
		for _, to := range m.Destinations {
			if hasTopic(m.Source) && !hasTopic(to.Subject) {
				d.warn(v, fmt.Sprintf("the destination %q has no MQTT topic, so MQTT subscribers miss its messages", to.Subject), "separate its levels with dots, and avoid /, + and #")
			}
		}
	}
}
