package ingest

import (
	"petiole/internal/jetstream/api"
	"petiole/sync/frame"
)

var errHash = &frame.Error{Code: frame.CodeProtocol, Text: "a batch has a hash that the hub has not offered"}

// offersXXH64 reports whether no older program can have to compute the export's chain. A stream computes it
// when it becomes full in the middle of a batch.
func (t *target) offersXXH64() bool {
	if c := t.targets.o.Cluster; c != nil {
		return c.RequireXXH64() == nil
	}
	// A single hub can go back after a crash, and the older program then replays the log.
	cfg := t.stream.SharedConfig()
	return cfg.Discard != api.DiscardNew || cfg.MaxMsgs <= 0 && cfg.MaxBytes <= 0
}
