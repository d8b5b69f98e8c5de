package imports

import (
	"context"
	"errors"
	"slices"
	"sync"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file is the edge's part of `protect`.

// errHeld begins the error of a protected import whose stream has gone back at the hub.
var errHeld = errors.New("the hub's stream was restored or recreated, so the protected copy stays as it is, and gets no changes")

// protects reports whether an import is protected now. A bucket that the hub keeps in memory is so only on request,
// because it would be held after each restart. The caller holds mu.
func (e *Edge) protects(im plan.Import) bool {
	return im.Protected() && (im.Protect == plan.On || !e.importOf(im.Name()).inMemory)
}

// noteStorage records where the hub keeps the stream. It returns errAgain if that changes the import's protection.
func (f *edgeFeed) noteStorage(g *grant) error {
	if !f.isImport {
		return nil
	}
	e := f.edge
	e.mu.Lock()
	defer e.mu.Unlock()
	im, wanted := listed(e.settings, f.stream)
	if !wanted {
		return nil
	}
	e.importOf(im.Name()).inMemory = g.Config.Storage == api.MemoryStorage
	if e.protects(im) == f.protect {
		return nil
	}
	e.wake.Wake()
	return errAgain
}

// shownPosition returns the position of the import that clients see, or nil unless it copies the hub's
// stream origin. visible may be nil.
func shownPosition(visible *jetstream.Stream, origin string) *position {
	if !copies(visible, origin) {
		return nil
	}
	return new(positionOf(visible.CopyPosition(visible.SharedConfig().Mirror)))
}

// awaitAcceptance returns nil if the import may follow the grant. Otherwise it waits for the feed's end.
// The hub ends the feed at an acceptance, and the edge when `protect` ends.
func (f *edgeFeed) awaitAcceptance(w *want, g *grant) error {
	if w.Protected == nil || g.Verdict != verdictHold {
		return nil
	}
	f.edge.o.Log.Warn("a protected import gets no changes, because the hub's stream was restored or recreated", "stream", w.Stream)
	f.req.Report(unsuitable("%w: load the current content at the hub, and then run `hub edges accept '*' --import %s`", errHeld, w.Stream))
	<-f.ctx.Done()
	return context.Cause(f.ctx)
}

// errNoValues is reported while [edgeFeed.wouldEmpty] holds.
var errNoValues = errors.New("the hub's bucket has no values for this edge, so the protected copy keeps those of the former bucket: fill the bucket, import another, or set `protect: false`")

// wouldEmpty reports whether the hidden import of f would leave the protected copy of another bucket without values.
func (f *edgeFeed) wouldEmpty(old *jetstream.Stream) (empties bool, err error) {
	if !f.protect || !old.SharedConfig().ImportsBucket() || copies(old, f.hubStream()) {
		return false, nil
	}
	err = old.View(func(was storage.Store, _ sync.Locker) error {
		return f.local(func(is storage.Store) error {
			empties = lacksValues(is) && !lacksValues(was)
			return nil
		})
	})
	return empties, err
}

// emptiness is the result of [lacksValues] for one state of a stream.
type emptiness struct {
	uid     [16]byte
	version uint64
	empty   bool
}

// emptied reports whether st is a bucket that has had values, and has none now. Only an explicit `protect` asks
// for that alarm, because a bucket of offers may rightly be empty.
func (e *Edge) emptied(st *jetstream.Stream, im plan.Import) bool {
	cfg, state := st.SharedConfig(), st.State()
	isBucket := cfg.Protected() && cfg.ImportsBucket() || cfg.IsReplicatedImport()
	if !isBucket || im.Protect != plan.On {
		return false
	}
	replacedValues := cfg.Import != nil && cfg.Import.Local.HadMessages
	if !replacedValues && st.CopyPosition(cfg.Mirror).Newest.Seq == 0 { // it has never had values
		return false
	}
	now := emptiness{uid: st.UID(), version: command.Version(&state)}
	e.mu.Lock()
	cached := &e.importOf(cfg.Name).emptiness
	known := *cached
	e.mu.Unlock()
	if known.uid == now.uid && known.version == now.version {
		return known.empty
	}
	err := st.View(func(store storage.Store, _ sync.Locker) error {
		now.empty = lacksValues(store)
		return nil
	})
	if err == nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		*cached = now
	}
	return now.empty
}

// lacksValues reports whether a bucket has no messages but those of deleted keys.
func lacksValues(store storage.Store) bool {
	isValue := func(m storage.Message) bool {
		op, _ := wire.HeaderValue(m.Header, "KV-Operation")
		_, expired := wire.HeaderValue(m.Header, "Nats-Marker-Reason")
		return string(op) != "DEL" && string(op) != "PURGE" && !expired
	}
	if m, err := store.Load(store.State().Last); err == nil && isValue(m) {
		return false
	}
	var latest []uint64
	store.Subjects("", func(_ string, s storage.SubjectState) bool {
		latest = append(latest, s.Last)
		return true
	})
	return !slices.ContainsFunc(latest, func(seq uint64) bool {
		m, err := store.Load(seq)
		return err != nil || isValue(m) // a new value may just have replaced it
	})
}
