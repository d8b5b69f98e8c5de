package api

import (
	"maps"
	"strconv"
)

// Metadata keys that the server adds to stream and consumer info. They are not part of the
// configuration, although clients send them back in updates.
const (
	metaServerVersion = "_nats.ver"       // server version
	metaServerLevel   = "_nats.level"     // the API level of the server
	metaLevel         = "_nats.req.level" // lowest API level that supports the configuration
)

// WithVersions returns a copy of metadata with the server's keys added. level is the lowest API
// level that supports the configuration.
func WithVersions(metadata map[string]string, version string, serverLevel, level int) map[string]string {
	shown := make(map[string]string, len(metadata)+3)
	maps.Copy(shown, metadata)
	shown[metaServerVersion] = version
	shown[metaServerLevel] = strconv.Itoa(serverLevel)
	shown[metaLevel] = strconv.Itoa(level)
	return shown
}

// WithoutVersions returns a copy of metadata without the keys that WithVersions adds, or nil if no
// key is left.
func WithoutVersions(metadata map[string]string) map[string]string {
	own := maps.Clone(metadata)
	for _, key := range []string{metaServerVersion, metaServerLevel, metaLevel} {
		delete(own, key)
	}
	if len(own) == 0 {
		return nil
	}
	return own
}

// Level returns the lowest API level that supports the configuration.
func (c *StreamConfig) Level() int {
	switch {
	case c.AllowBatchPublish:
		return 4
	case c.AllowAtomicPublish, c.AllowMsgCounter, c.AllowMsgSchedules, c.PersistMode != PersistDefault:
		return 2
	case c.AllowMsgTTL, c.SubjectDeleteMarkerTTL > 0:
		return 1
	}
	return 0
}

// Level returns the lowest API level that supports the configuration.
func (c *ConsumerConfig) Level() int {
	if c.AckPolicy == AckFlowControl {
		return 4
	}
	if c.PauseUntil != nil && !c.PauseUntil.IsZero() || len(c.PriorityGroups) > 0 {
		return 1
	}
	return 0
}

// ServerLevel is the highest JetStream API level that a request may require. This server recognizes
// all fields of that level, although it rejects some features.
const ServerLevel = 5

// HeaderRequiredLevel is the header in which a request states its minimum API level.
const HeaderRequiredLevel = "Nats-Required-Api-Level"

// SupportsLevel reports whether this server supports the level given in [HeaderRequiredLevel].
func SupportsLevel(level []byte) bool {
	v, err := strconv.Atoi(string(level))
	return err == nil && v <= ServerLevel
}
