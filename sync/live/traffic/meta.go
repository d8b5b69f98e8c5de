package traffic

import "petiole/storage/metadb"

// Meta keeps small records across restarts. [metadb.DB] is one.
type Meta interface {
	ForEach(bucket, prefix string, fn func(key string, value []byte) error) error
	Put(bucket string, kvs ...metadb.KV) error
}

// MaxSaved limits the keys of one write. A write copies the pages that it changes, so one for a whole list
// would double the file.
const MaxSaved = 512

// MetaBucket has the single records of a program, each under its own key.
const MetaBucket = "live"
