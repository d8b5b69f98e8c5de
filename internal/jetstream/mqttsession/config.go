package mqttsession

import (
	"cmp"
	"strconv"

	"petiole/internal/jetstream/api"
)

// metaMaxQueued is the metadata key for [Limits.MaxQueued]. The limit is part of the queue's
// configuration, because all replicas and replays must drop the same messages.
const metaMaxQueued = api.MetaMQTT + ".max_queued"

// QueueConfig returns the configuration of an account's queue.
func QueueConfig(l Limits) api.StreamConfig {
	return api.StreamConfig{
		Name: api.MQTTQueue, Description: "MQTT sessions and their messages", Storage: api.FileStorage,
		MaxBytes: cmp.Or(l.MaxStore, DefaultMaxStore),
		Metadata: map[string]string{api.MetaMQTT: "queue", metaMaxQueued: strconv.Itoa(cmp.Or(l.MaxQueued, DefaultMaxQueued))},
	}
}

// IsQueue reports whether a stream holds sessions.
func IsQueue(cfg *api.StreamConfig) bool { return cfg.Name == api.MQTTQueue && cfg.IsMQTT() }

// MaxQueued returns the limit in a queue's configuration.
func MaxQueued(cfg *api.StreamConfig) int {
	if n, err := strconv.Atoi(cfg.Metadata[metaMaxQueued]); err == nil && n > 0 {
		return n
	}
	return DefaultMaxQueued
}
