package jetstream

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// This file routes the requests that remove an import's messages: at the edge, and then at the hub.

// ImportWriter passes a client's write to an import on to the hub, or refuses it. It reports false
// if it has done neither, as for a message that came from the hub.
type ImportWriter func(*broker.Msg) bool

// OnImportWrite registers fn, until cancel is called. fn gets the requests that purge an import or
// delete one of its messages. stale reports whether an import is not keeping up with the hub.
func (e *Engine) OnImportWrite(fn ImportWriter, stale func(*Stream) bool) (cancel func()) {
	w := &importWrites{fn, stale}
	e.frontend.toHub.Store(w)
	return func() { e.frontend.toHub.CompareAndSwap(w, nil) }
}

// importWrites holds the arguments of [Engine.OnImportWrite].
type importWrites struct {
	write ImportWriter
	stale func(*Stream) bool
}

// changesImport handles a request that removes messages from an import, and reports whether r was
// one. typ is the type of r's response.
func (r *request) changesImport(typ string) bool {
	if typ != api.TypeStreamPurge && typ != api.TypeMsgDelete {
		return false
	}
	s, ok := r.front.streams.find(r.acc.Name(), r.args[0])
	if !ok || s.replica.Config().Import == nil {
		return false
	}
	if err := r.removeAtHub(s, typ == api.TypeStreamPurge); err != nil {
		r.respond(typ, nil, err)
	}
	return true
}

// removeAtHub passes a purge of the import s, or the deletion of a message, on to the hub.
func (r *request) removeAtHub(s *Stream, purge bool) (err error) {
	if cfg := s.replica.Config(); cfg.RenamedImport() {
		return api.ErrStreamOfflineReason.With("err", api.RenamedWrite(cfg.NameAtHub()))
	}
	m, toHub := *r.msg, r.front.toHub.Load()
	if purge {
		m.Header, m.Data, err = s.Import().GuardPurge(m.Header, m.Data)
	} else {
		m.Header, err = s.Import().GuardDelete(m.Header, m.Data, func() bool { return toHub != nil && toHub.stale(s) })
	}
	if err == nil && (toHub == nil || !toHub.write(&m)) {
		return api.ErrImport
	}
	return err
}

// mayRemove returns why the request must not remove messages from s, or nil.
func (r *request) mayRemove(s *Stream) error {
	if s.SharedConfig().IsOrders() {
		return api.ErrOrderRemoval
	}
	return r.expectedHistory(s)
}

// expectedHistory refuses a removal that an edge has decided on another history than that of s.
func (r *request) expectedHistory(s *Stream) error {
	newest, asked := wire.HeaderValue(r.header, api.HeaderNewestCopied)
	if !asked {
		return nil
	}
	svc := s.serving()
	if svc == nil {
		return api.ErrClusterNotAvail
	}
	identity, _ := wire.HeaderValue(r.header, api.HeaderStreamIdentity)
	if refused := svc.Intake.CheckHistory(newest, identity); refused != nil {
		return refused
	}
	return nil
}

// keepsChunks reports whether a purge of subj must be skipped; see [imports.KeepsDescribed].
func (r *request) keepsChunks(s *Stream, subj string) (bool, error) {
	if !imports.KeepsDescribed(s.Name(), subj, r.header) {
		return false, nil
	}
	// The description may still be on its way through the log. This purge removes nothing, and waits for it.
	if err := proposal.Err(s.propose((&command.Purge{Subject: subj, Seq: 1}).AppendTo(nil))); err != nil {
		return false, err
	}
	return imports.Describes(s.replica, subj)
}
