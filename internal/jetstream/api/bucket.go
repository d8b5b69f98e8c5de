package api

import "strings"

// Clients of NATS find key-value buckets and object stores by the names of their
// streams and subjects (ADR-8, ADR-20).
const (
	prefixKV      = "KV_"
	prefixObjects = "OBJ_"
	spaceKV       = "$KV."
	spaceObjects  = "$O."
	// MaxHistory is the maximum number of revisions that a key-value bucket keeps per key.
	MaxHistory = 64
)

// Bucket returns the subject prefix of a key-value bucket or object store, such as "$KV.NAME.". It
// returns "" for any other stream.
func (c *StreamConfig) Bucket() string {
	if name, ok := strings.CutPrefix(c.Name, prefixKV); ok && name != "" && c.MaxMsgsPer > 0 {
		return spaceKV + name + "."
	}
	if name, ok := strings.CutPrefix(c.Name, prefixObjects); ok && name != "" && c.AllowRollup {
		return spaceObjects + name + "."
	}
	return ""
}

// RebaseSubject maps a subject of another key-value bucket or object store into this stream's:
// "$KV.A.k" becomes "$KV.B.k".
func (c *StreamConfig) RebaseSubject(subject string) string {
	if !strings.HasPrefix(subject, "$") {
		return subject
	}
	home := c.Bucket()
	if home == "" || strings.HasPrefix(subject, home) {
		return subject
	}
	space := home[:strings.IndexByte(home, '.')+1]
	if rest, ok := strings.CutPrefix(subject, space); ok {
		if _, key, ok := strings.Cut(rest, "."); ok {
			return home + key
		}
	}
	return subject
}

// KeepsLastValues reports whether the stream is meant to replace its messages with newer ones. A limit of several
// messages for each subject only bounds the size of a stream that is no bucket.
func (c *StreamConfig) KeepsLastValues() bool { return c.MaxMsgsPer == 1 || c.Bucket() != "" }

// BucketFrom adds the settings that clients require of a key-value bucket or an object store, such
// as rollups and direct gets. It does so only if this stream and the stream named source are, by
// their names, both key-value buckets or both object stores.
func (c *StreamConfig) BucketFrom(source string) {
	switch {
	case strings.HasPrefix(c.Name, prefixKV) && strings.HasPrefix(source, prefixKV):
		if c.MaxMsgsPer <= 0 {
			c.MaxMsgsPer, c.AllowMsgTTL = MaxHistory, true
		}
	case strings.HasPrefix(c.Name, prefixObjects) && strings.HasPrefix(source, prefixObjects):
	default:
		return
	}
	c.Discard, c.AllowRollup, c.AllowDirect = DiscardNew, true, true
}

// MetaIngest is a metadata key. The value "true" marks a stream that only edges write to, and that
// therefore needs no subjects.
const MetaIngest = "petiole.ingest"

// MetaGrow is a metadata key. The value "true" makes a stream grow to three replicas once there are three
// suitable nodes. [MetaIngest] does the same. The stream no longer grows after a client has changed its number
// of replicas. An update needs the value "false" to lower a stream that edges fill or import to one replica.
const MetaGrow = "petiole.grow"

// EdgesBucket is the key-value bucket in which a hub stores the edges' health.
const EdgesBucket = "petiole-edges"

// CompletenessBucket is the key-value bucket in which a hub stores which periods are complete.
const CompletenessBucket = "petiole-books"

// IsFleetStream reports whether a stream has the name of [EdgesBucket] or [CompletenessBucket].
func IsFleetStream(name string) bool {
	return name == "KV_"+EdgesBucket || name == "KV_"+CompletenessBucket
}

// MetaFleet is the metadata key that tells such a bucket from a user's bucket of the same name.
const MetaFleet = "petiole.edges"

// IsFleetBucket reports whether a stream is the hub's own [EdgesBucket] or [CompletenessBucket].
func (c *StreamConfig) IsFleetBucket() bool {
	return IsFleetStream(c.Name) && c.Metadata[MetaFleet] == "true"
}
