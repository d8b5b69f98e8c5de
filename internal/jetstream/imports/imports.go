// Package imports keeps the streams that an edge imports from its hub. It builds an import under a hidden
// name, swaps it for the former one, and counts what the readers lose by that. It also bounds an import's
// room, and guards the writes that clients send through it. Package sync/imports fetches the messages.
//
// An import's state is the [api.ImportState] in its configuration. Only this package changes it.
package imports

import (
	"cmp"
	"log/slog"
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
)

// Stream is one of the engine's online streams.
type Stream interface {
	Replica() *replica.Replica
	Tenant() *tenant.Account
	// Serving returns the stream's service, which may be closed, or nil.
	Serving() *service.Service
	// ActiveLocked returns the service if it is open, or nil. The caller holds the replica's lock.
	ActiveLocked() *service.Service
	// ConsumersLock serializes the changes of the stream's consumers, and of an import's state. It is
	// taken after Options.Changes, and before the replica's lock.
	ConsumersLock() sync.Locker
}

// Streams finds, creates and removes the engine's streams.
type Streams interface {
	// All yields the online streams.
	All(yield func(Stream) bool)
	// Subjects yields the subjects of all streams, online and offline.
	Subjects(yield func(accounts.StreamID, subject.Set) bool)
	// Lookup returns an online stream, the error for an offline one, or neither.
	Lookup(accounts.StreamID) (Stream, *api.Error)
	// Create creates a hidden import within the account's limits. On a full disk it takes the file of
	// replaced, which may be nil. The caller holds Options.Changes.
	Create(id accounts.StreamID, cfg *api.StreamConfig, replaced Stream) error
	// Remove deletes a stream. It takes Options.Changes.
	Remove(accounts.StreamID) error
}

// Options has what an Importer needs of the engine.
type Options struct {
	Streams  Streams
	Changes  sync.Locker // serializes the creation, update and deletion of streams
	Changed  func()      // reports that an import begins to give up messages
	Log      *slog.Logger
	Life     *lifecycle.Group
	Order    ordering.Log
	Accounts *tenant.Registry

	// These bound the room of imports.
	Space    *space.Space
	Capacity int64                     // bytes of address space for the streams' files; 0: no limit
	MaxBytes func(stream string) int64 // an import's own limit; 0: none
	Unsaved  func() int64              // bytes of all memtables
}

// Importer serves all imports of an engine.
type Importer struct{ o Options }

// New returns an Importer.
func New(o Options) *Importer { return &Importer{o} }

// Import is one imported stream, hidden or visible. Several values may stand for the same stream.
type Import struct {
	importer *Importer
	stream   Stream
	replica  *replica.Replica
}

// Of returns s as an import.
func (ip *Importer) Of(s Stream) *Import { return &Import{ip, s, s.Replica()} }

func (s *Import) log() *slog.Logger { return s.importer.o.Log }

// filter returns the pattern that selects the messages of the import s.
func (s *Import) filter() string { return cmp.Or(s.replica.Config().Mirror.FilterSubject, ">") }
