package jetstream

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/internal/protocol/wire"
	"petiole/storage"
)

// A client of an edge decides what to remove by what it has read in the import, which may be out of
// date. So the edge narrows the request, and the hub checks that its stream has the import's history.

// headerKeepDescribed marks a purge of an object's chunks. The hub skips it while an object consists
// of them. A client sends such a purge when its put times out, although the put may yet succeed.
const headerKeepDescribed = "Petiole-Keep-Described"

var errNotSeen = api.ErrStreamOfflineReason.With("err", "the import is behind the hub and has not seen that message; try again later, or delete it at the hub")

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

// GuardRemoval returns the header for a client's publish to subj through the import s. If the publish
// is a rollup that purges a key, deletes an object or empties the stream, the header makes the hub
// refuse it unless the import has seen all that it would remove.
func (s *Stream) GuardRemoval(subj string, header, data []byte) []byte {
	rollup, _ := wire.HeaderValue(header, stream.HeaderRollup)
	op, _ := wire.HeaderValue(header, "KV-Operation")
	var key string
	var last uint64
	switch {
	case strings.EqualFold(string(rollup), "all"):
		key, last = stream.HeaderExpectedLastSeq, s.CopyPosition(s.replica.Config().Mirror).Through
	case strings.EqualFold(string(rollup), "sub") && (string(op) == "PURGE" || deletesObject(subj, data)):
		seen, _ := s.replica.Store.Subject(subj)
		key, last = stream.HeaderExpectedSubjSeq, seen.Last
	default:
		return header
	}
	if _, own := wire.HeaderValue(header, key); own { // the client has stated what it has seen
		return header
	}
	return wire.WithHeader(nil, header, key, fmt.Sprint(last))
}

// ExpectHistory returns the header for a client's publish through the import s. If the publish expects a
// sequence, the header makes the hub refuse it unless that sequence means the same there.
func (s *Stream) ExpectHistory(header []byte) []byte {
	expects := func(key string) bool {
		seq, _ := wire.HeaderValue(header, key)
		return len(seq) > 0 && string(seq) != "0"
	}
	if !expects(stream.HeaderExpectedLastSeq) && !expects(stream.HeaderExpectedSubjSeq) {
		return header
	}
	cfg := s.replica.Config()
	pos := s.CopyPosition(cfg.Mirror)
	history := fmt.Sprint(pos.Newest.Seq, pos.Newest.Time)
	if cfg.Import.MirroredBucket == "" { // otherwise the write goes to the original, which shares only the messages
		history += " " + pos.Origin
	}
	return wire.WithHeader(nil, header, api.HeaderExpectedHistory, history)
}

func deletesObject(subj string, description []byte) bool {
	if !strings.HasPrefix(subj, "$O.") {
		return false
	}
	o, _ := api.DescribedObject(description)
	return o.Deleted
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
func (r *request) removeAtHub(s *Stream, purge bool) error {
	src, toHub := s.replica.Config().Mirror, r.front.toHub.Load()
	if src.FilterSubject != "" {
		return api.ErrFilteredImport
	}
	pos, m := s.CopyPosition(src), *r.msg
	m.Header = wire.WithHeader(nil, m.Header, api.HeaderStreamIdentity, pos.Origin, api.HeaderNewestCopied, fmt.Sprint(pos.Newest.Seq, pos.Newest.Time))
	if purge {
		var req api.StreamPurgeRequest
		if err := requests.Decode(m.Data, &req); err != nil {
			return err
		}
		if err := requests.CheckPurge(&req); err != nil {
			return err
		}
		if _, ok := chunksOf(s.Name(), req.Subject); ok && req.Keep == 0 { // the import has not seen the chunks of a put that has just failed
			m.Header = wire.WithHeader(nil, m.Header, headerKeepDescribed, "true")
		} else if err := narrow(&req, s.replica.Store, pos.Through); err != nil {
			return err
		}
		m.Data, _ = json.Marshal(&req) // cannot fail: only strings and numbers
	} else if toHub != nil && toHub.stale(s) {
		var req api.MsgDeleteRequest
		if err := requests.Decode(m.Data, &req); err != nil {
			return err
		}
		if req.Seq > pos.Through {
			return errNotSeen
		}
	}
	if toHub == nil || !toHub.write(&m) {
		return api.ErrImport
	}
	return nil
}

// narrow limits a purge to the messages up to the sequence through, and keeps the same ones that the
// purge would keep in the import.
func narrow(req *api.StreamPurgeRequest, store storage.Store, through uint64) error {
	below := through + 1
	if req.Keep > 0 {
		kept, err := store.NthLast(cmp.Or(req.Subject, ">"), req.Keep)
		if err != nil && !errors.Is(err, storage.ErrNotFound) {
			return err
		}
		below = min(below, max(kept, 1))
	}
	req.Sequence, req.Keep = min(cmp.Or(req.Sequence, below), below), 0
	return nil
}

// chunksOf returns the ID of an object's chunks if subj is their subject in the given stream.
func chunksOf(stream, subj string) (id string, ok bool) {
	bucket, isStore := strings.CutPrefix(stream, "OBJ_")
	id, ok = strings.CutPrefix(subj, "$O."+bucket+".C.")
	return id, ok && isStore && !storage.HasWildcard(subj)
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

// keepsChunks reports whether a purge of subj must be skipped; see headerKeepDescribed.
func (r *request) keepsChunks(s *Stream, subj string) (bool, error) {
	_, ok := chunksOf(s.Name(), subj)
	if _, asked := wire.HeaderValue(r.header, headerKeepDescribed); !ok || !asked {
		return false, nil
	}
	// The description may still be on its way through the log. This purge removes nothing, and waits for it.
	if err := proposal.Err(s.propose((&command.Purge{Subject: subj, Seq: 1}).AppendTo(nil))); err != nil {
		return false, err
	}
	return s.Describes(subj)
}

// Describes reports whether an object of the store consists of the chunks on the subject subj.
func (s *Stream) Describes(subj string) (bool, error) {
	o, err := s.objectOf(subj)
	return o.Chunks > 0, err
}

// objectOf returns the object that consists of the chunks on the subject subj, or the zero value.
func (s *Stream) objectOf(subj string) (none api.Object, _ error) {
	id, _ := chunksOf(s.Name(), subj)
	chunks, ok := s.replica.Store.Subject(subj)
	descriptions := storage.Filter{Patterns: []string{strings.TrimSuffix(subj, "C."+id) + "M.>"}}
	for seq := chunks.First; ok; {
		m, err := s.replica.Store.LoadNext(descriptions, seq)
		if errors.Is(err, storage.ErrEOF) {
			break
		} else if err != nil {
			return none, err
		}
		if o, ok := api.DescribedObject(m.Data); ok && o.NUID == id {
			return o, nil
		}
		seq = m.Seq + 1
	}
	return none, nil
}
