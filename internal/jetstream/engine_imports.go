package jetstream

import (
	"errors"
	"fmt"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/imports"
	"petiole/internal/nats/access/accounts"
)

// This file connects package imports to the engine.

// Importer returns the component that creates imports.
func (e *Engine) Importer() *imports.Importer { return e.importer }

// HiddenImport returns the hidden stream in which the import with the given name is being built.
func (e *Engine) HiddenImport(account, name string) (*Stream, bool) {
	return e.streams.find(account, name+imports.HiddenSuffix)
}

// Import returns s as an import. Its configuration must be that of one.
func (s *Stream) Import() *imports.Import { return s.env.importer.Of(streamParts{s}) }

func (e *Engine) newImporter() *imports.Importer {
	return imports.New(imports.Options{
		Streams: importStreams{e.admin, e.reclaimer}, Changes: &e.admin.mu, Changed: e.watchers.changed,
		Log: e.log, Life: e.life, Order: e.order, Accounts: e.accounts,
		Space: e.space, Capacity: e.o.capacity, MaxBytes: e.feeds.MaxBytes, Unsaved: e.checkpointer.TableBytes,
	})
}

// importStreams implements [imports.Streams].
type importStreams struct {
	*admin
	reclaimer *reclaimer
}

func (a importStreams) All(yield func(imports.Stream) bool) {
	for _, s := range a.streams.all() {
		if !yield(streamParts{s}) {
			return
		}
	}
}

func (a importStreams) Subjects(yield func(accounts.StreamID, subject.Set) bool) {
	a.streams.subjects(yield)
}

func (a importStreams) Lookup(id accounts.StreamID) (imports.Stream, *api.Error) {
	s, offline := a.streams.lookup(id)
	if s == nil {
		return nil, offline
	}
	return streamParts{s}, nil
}

func (a importStreams) Create(id accounts.StreamID, cfg *api.StreamConfig, replaced imports.Stream) error {
	acc := a.accounts.Get(id.Account)
	old, replaces := replaced.(streamParts)
	// An import has no max_bytes of its own, so an account that requires it still takes imports.
	if refused := a.checkAccount(acc, cfg, old.s); refused != nil && !errors.Is(refused, api.ErrStreamMaxBytesRequired) {
		return fmt.Errorf("the limits of this edge's account refuse the import, so it waits: %w; raise them, or delete a stream", refused)
	}
	create := func() error { return a.proposeCreate(acc, id.Name, cfg, [16]byte(newUID()), time.Now()) }
	err := create()
	if errors.Is(err, api.ErrInsufficientResources) && replaces && a.reclaimer.releaseFile(old.s) {
		err = create()
	}
	return err
}

func (a importStreams) Remove(id accounts.StreamID) error {
	return a.removeLocal(id.Account, id.Name, true)
}
