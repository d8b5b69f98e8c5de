package imports

import (
	"time"

	"petiole/internal/jetstream/api"
)

// watchersReturnWithin is how long a bucket expects the watchers that were disconnected when it changed its origin.
const watchersReturnWithin = 24 * time.Hour

// staleThrough returns the highest sequence that a watcher may remember from another bucket, or 0.
func staleThrough(local *api.ImportState) uint64 {
	if time.Since(time.Unix(local.LeftAt, 0)).Abs() > watchersReturnWithin {
		return 0
	}
	return local.LeftThrough
}

// RestartWatcher gives a resuming watcher all current values, if its sequence may be that of the bucket which
// the import copied before. It leaves other consumers and other streams alone.
func RestartWatcher(stream *api.StreamConfig, cfg *api.ConsumerConfig) {
	if stream.Import == nil || processes(cfg) || cfg.ForCopy() || !cfg.FlowControl || len(cfg.Filters()) == 0 {
		return
	}
	if cfg.OptStartSeq > 1 && cfg.OptStartSeq-1 <= staleThrough(&stream.Import.Local) {
		cfg.DeliverPolicy, cfg.OptStartSeq = api.DeliverLastPerSubject, 0
	}
}
