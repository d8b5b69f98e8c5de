package api

import "strings"

// A renamed import is stored and shown as if the hub's stream had the edge's name. Some clients derive the subjects
// of keys from the bucket's name, and others from its mirror's. They keep them while the import changes its origin.

// metaRenamedFrom is a metadata key. It shows [Import.RenamedFrom].
const metaRenamedFrom = "petiole.renamed_from"

// RenamedWrite is the reason to refuse a write to a renamed import of the hub's stream.
func RenamedWrite(stream string) string {
	return "an import with `as` takes no writes: connect to the hub, and write to " + stream + " there"
}

// RenamedImport reports whether the stream is an import of a hub's stream with another name.
func (c *StreamConfig) RenamedImport() bool { return c.Import != nil && c.Import.RenamedFrom != "" }

// NameAtHub returns the name of the stream that the import c copies.
func (c *StreamConfig) NameAtHub() string {
	if c.RenamedImport() {
		return c.Import.RenamedFrom
	}
	return c.Name
}

// CopyOf makes c, a result of [ImportConfig], the import of the hub's stream of that name. It returns c.
func (c *StreamConfig) CopyOf(stream string) *StreamConfig {
	if stream == c.Name {
		return c
	}
	c.Import.RenamedFrom, c.Import.MirroredBucket = stream, ""
	if keys := keyPrefix(c.Name); keys != "" {
		c.Import.Subjects = []string{keys + ">"}
	}
	return c
}

// keyPrefix returns what precedes the keys in a stream's subjects, or "" if it is not named like a bucket.
func keyPrefix(stream string) string {
	if bucket, ok := strings.CutPrefix(stream, prefixKV); ok {
		return spaceKV + bucket + "."
	}
	return ""
}

// KeyMapping moves subjects from one bucket to another. The zero value changes none.
type KeyMapping struct{ from, to string }

// MapKeys returns the mapping between two streams. It changes nothing if neither is a bucket.
func MapKeys(from, to string) KeyMapping { return KeyMapping{keyPrefix(from), keyPrefix(to)} }

// Apply maps a subject or a pattern.
func (m KeyMapping) Apply(subject string) string {
	if key, ok := strings.CutPrefix(subject, m.from); ok {
		return m.to + key
	}
	return subject
}
