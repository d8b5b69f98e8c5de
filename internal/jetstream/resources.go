package jetstream

import (
	"log/slog"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/journal"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/tenant"
	"petiole/storage/metadb"
)

// resources are the services below the engine's components. Each synchronizes itself, and no field
// changes after recovery.
type resources struct {
	o            Options
	log          *slog.Logger
	dir          layout.Dir
	life         *lifecycle.Group
	chores       lifecycle.Signal // wakes the housekeeper
	clock        *clock.Clock
	space        *space.Space
	accounts     *tenant.Registry
	book         *catalog.Book
	journal      *journal.Journal
	repairs      *repair.Repairs
	checkpointer *checkpointer.Checkpointer
	watchers     *watchers

	// Opened by recovery.
	meta  *metadb.DB
	runs  *exports.Book // how far streams have been exported
	order ordering.Log  // the only way into the log
}
