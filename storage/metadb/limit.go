package metadb

import "fmt"

// LimitVersions makes Put refuse each [KV.Version] for which allows returns false. Call it before
// the first Put.
func (d *DB) LimitVersions(allows func(version int) bool) { d.allows = allows }

func (d *DB) checkVersions(bucket string, kvs []KV) error {
	for _, kv := range kvs {
		if d.allows != nil && kv.Value != nil && !d.allows(int(kv.Version)) {
			return d.wrap("put", bucket, kv.Key, fmt.Errorf("store format %d must wait until the upgrade is confirmed", kv.Version))
		}
	}
	return nil
}
