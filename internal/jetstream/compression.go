package jetstream

import (
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
)

// Compression is no part of a stream's state: each node decides at each checkpoint. Before a
// stream's file gets its first compressed chunk, the meta database gets a mark of store format 7 for
// it. So an older program refuses the store before it has changed anything.

// Compressed reports whether the stream has that mark.
func (e *Engine) Compressed(s *Stream) bool { return e.hasCompressed(s.replica.Group) }

// SetCompressExports changes Options.CompressExports, from each stream's next checkpoint on.
func (e *Engine) SetCompressExports(on bool) { e.compressExports.Store(on) }

// compresses reports whether new messages of a stream with that configuration are to be compressed.
func (res *resources) compresses(cfg *api.StreamConfig) bool {
	ofExport := cfg.Metadata[MetaExport] != "" || cfg.Metadata[MetaIngest] == "true" && cfg.Bucket() == "" || cfg.IsDerived()
	return (cfg.Compression != api.NoCompression || ofExport && res.compressExports.Load()) && res.o.Limit.Allows(metadb.VersionCompress)
}

// clusterCompresses reports false while a node of a cluster must stay able to go back to a version
// without compression. A node that has not joined yet cannot know.
func (res *resources) clusterCompresses() bool {
	if c := res.joined.Load(); c != nil {
		return (*c).RequireCompression() == nil
	}
	return !res.o.Clustered
}

// compressOption returns msgstore.Options.Compress for the stream with group ID g.
func (res *resources) compressOption(g storage.GroupID) func() bool {
	return func() bool {
		rec, ok := res.catalog.Record(uint64(g))
		return ok && res.mayCompress(rec)
	}
}

// mayCompress reports whether the stream's next checkpoint compresses, and raises the store's format
// for it. If that fails, as on a full disk, the checkpoint stores its messages as they are.
func (res *resources) mayCompress(rec *catalog.Record) bool {
	g := storage.GroupID(rec.Group)
	if !res.compresses(&rec.Config) {
		return false
	}
	if res.hasCompressed(g) {
		return true
	}
	if !res.clusterCompresses() {
		return false
	}
	name := strings.TrimSuffix(rec.ID().String(), catalog.RestoreSuffix)
	err := res.meta.Put(catalog.CompressedBucket, metadb.KV{Key: catalog.GroupDir(g), Value: []byte{}, Version: metadb.VersionCompress})
	if err == nil {
		res.log.Info("a stream is compressed on disk from now on, so versions without compression refuse this store", "stream", name)
	} else if !space.IsFull(err) { // a full disk has its own reports
		res.log.Warn("a stream is not compressed until meta.db can be written; check the disk", "stream", name, "err", err)
	}
	return err == nil
}

// hasCompressed reports whether the file of the stream with group ID g may have compressed chunks.
func (res *resources) hasCompressed(g storage.GroupID) bool {
	return catalog.Compressed(res.meta, g)
}
