package plan

import "strings"

// HasKeys reports whether the stream of that name is a bucket or an object store.
func HasKeys(stream string) bool {
	return strings.HasPrefix(stream, BucketPrefix) || strings.HasPrefix(stream, objectPrefix)
}
