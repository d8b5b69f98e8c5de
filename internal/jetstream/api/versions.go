package api

import (
	"maps"
	"strconv"
)

// Keys of the metadata that a server adds to what it shows of a stream or consumer.
// They are no part of its configuration: clients send back what they were shown.
const (
	metaServerVersion = "_nats.ver"       // the server's
	metaServerLevel   = "_nats.level"     // the API level of the server
	metaLevel         = "_nats.req.level" // the lowest one that knows all that the configuration asks for
)

// WithVersions returns metadata with what the server adds; level is the lowest API
// level that will do for the configuration.
func WithVersions(metadata map[string]string, version string, serverLevel, level int) map[string]string {
	shown := make(map[string]string, len(metadata)+3)
	maps.Copy(shown, metadata)
	shown[metaServerVersion] = version
	shown[metaServerLevel] = strconv.Itoa(serverLevel)
	shown[metaLevel] = strconv.Itoa(level)
	return shown
}

// WithoutVersions returns metadata without what ShowVersions adds; nil if nothing
// is left. It does not change its argument.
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

// Level returns the lowest API level that knows all that the configuration asks for.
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

// Level returns the lowest API level that knows all that the configuration asks for.
func (c *ConsumerConfig) Level() int {
	if c.PauseUntil != nil && !c.PauseUntil.IsZero() || len(c.PriorityGroups) > 0 {
		return 1
	}
	return 0
}

// ServerLevel is the JetStream API level that requests may require: that of the
// nats-server version whose fields are all known here, if only to be refused.
const ServerLevel = 5

// HeaderRequiredLevel is the header by which a request requires a level.
const HeaderRequiredLevel = "Nats-Required-Api-Level"

// SupportsLevel reports whether this server does what [HeaderRequiredLevel] requires.
func SupportsLevel(level []byte) bool {
	v, err := strconv.Atoi(string(level))
	return err == nil && v <= ServerLevel
}
