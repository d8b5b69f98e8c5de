package api

import "strings"

// Clients of NATS find key-value buckets and object stores by the names of their
// streams and subjects (ADR-8, ADR-20).
const (
	prefixKV      = "KV_"
	prefixObjects = "OBJ_"
	spaceKV       = "$KV."
	spaceObjects  = "$O."
	// MaxHistory is how many revisions of a key a bucket keeps at most.
	MaxHistory = 64
)

// Bucket returns what the subjects begin with of the bucket or object store that the
// stream is, "$KV.NAME." say; empty if it is none.
func (c *StreamConfig) Bucket() string {
	if name, ok := strings.CutPrefix(c.Name, prefixKV); ok && name != "" && c.MaxMsgsPer > 0 {
		return spaceKV + name + "."
	}
	if name, ok := strings.CutPrefix(c.Name, prefixObjects); ok && name != "" && c.AllowRollup {
		return spaceObjects + name + "."
	}
	return ""
}

// Rehome returns the subject that a message of another bucket has in this one:
// "$KV.A.k" becomes "$KV.B.k".
func (c *StreamConfig) Rehome(subject string) string {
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

// BucketFrom makes the stream the kind of bucket that clients can read, if its name
// and that of the stream that fills it say that both are one.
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

// MetaExport is the metadata key of a capture stream. Its value names the hub's stream.
const MetaExport = "petiole.export"

// MetaIngest is the metadata key that marks, with the value "true", a stream that edges alone
// fill, and that therefore needs no subjects.
const MetaIngest = "petiole.ingest"
