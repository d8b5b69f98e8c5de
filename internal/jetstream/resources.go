package jetstream

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/journal"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/metadb"
)

// resources are the services that all of the engine's components share. Each does its own locking,
// and no field changes after recovery.
type resources struct {
	started       time.Time
	o             Options
	log           *slog.Logger
	dir           layout.Dir
	life          *lifecycle.Group
	housekeeping  lifecycle.Signal // wakes the housekeeper
	trimming      lifecycle.Signal // wakes reclaimer.keepReserves
	clock         *clock.Clock
	space         *space.Space
	files         *filestore.Budget // limits the open files of streams
	accounts      *tenant.Registry
	catalog       *catalog.Catalog
	expected      *expectations
	journal       *journal.Journal
	repairs       *repair.Repairs
	checkpointer  *checkpointer.Checkpointer
	watchers      *watchers
	feeds         origin.Feeds
	mirrors       service.Mirrors
	refusals      replica.Refusals
	unflushed     service.Unflushed
	kicks         ordering.Kicks                                                            // the replicated logs that have new proposals to commit
	exportFilter  atomic.Pointer[func(account, stream string, subject []byte) (bool, bool)] // see Engine.OnExport
	mqtt          atomic.Pointer[mqttsession.Options]                                       // see Engine.ServeSessions
	needsOrigin   atomic.Pointer[func(account, name string) bool]                           // see Engine.RequireOrigin
	linger        atomic.Pointer[service.Linger]                                            // see Engine.Linger
	retainedState retainedState
	hasImports    atomic.Bool // an import has been opened since the start

	joined          atomic.Pointer[Cluster] // see Engine.Join
	compressExports atomic.Pointer[bool]    // see Options.CompressExports

	// Opened by recovery.
	meta     *metadb.DB
	runs     *exports.History // how far streams have been exported
	importer *imports.Importer
	restores []storeRestore // oldest first
	order    ordering.Log   // all proposals to the local log go through this interface
}

// kick starts committing the pending proposals of all logs.
func (res *resources) kick() {
	res.kicks.Kick()
	res.order.Kick()
}

// maxWriteWait bounds the wait for earlier writes, so that the API and the link still answer while the disk does not.
const maxWriteWait = 2 * time.Second

// awaitProposed waits up to maxWriteWait until the local streams have applied all earlier proposals.
func (res *resources) awaitProposed() {
	if res.order.Backlog() == 0 {
		return
	}
	applied := make(chan struct{})
	started := res.life.Go(func() {
		defer close(applied)
		_ = res.order.Commit() // the log reports its failure to the engine itself
	})
	if started {
		select {
		case <-applied:
		case <-time.After(maxWriteWait):
		}
	}
}

// isExported implements [service.Env.Exports].
func (res *resources) isExported(id accounts.StreamID, subject []byte) (selected, sent bool) {
	selects := res.exportFilter.Load()
	if selects == nil {
		return false, false
	}
	return (*selects)(id.Account, id.Name, subject)
}

// fatal returns err. If err is a failed write or sync, fatal also stops the engine.
func (res *resources) fatal(err error) error {
	if errors.Is(err, storage.ErrFailed) {
		res.life.Fail(err)
	}
	return err
}
