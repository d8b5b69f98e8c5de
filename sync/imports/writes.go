package imports

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// writeRoute names a broker handler that passes publishes to the hub.
type writeRoute struct {
	account string
	stream  string
	subject string // the handler's subject
	bound   string // the handler takes only the subjects that also match this; see [plan.Import.Bound]
}

// ownSubjects returns the subjects of the edge's own streams in the link's account. They take no
// writes to imports.
func ownSubjects(s *plan.Settings, streams []*jetstream.Stream) (own []subject.Set) {
	for _, st := range streams {
		if st.Account() == accountOf(s) {
			own = append(own, st.SharedConfig().Intake())
		}
	}
	return own
}

func inAny[S subject.Chars](sets []subject.Set, subj S) bool {
	return slices.ContainsFunc(sets, func(s subject.Set) bool { return subject.In(s, subj) })
}

func anyMatches[S subject.Chars](patterns []string, subj S) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return subject.Matches(pattern, subj) })
}

// viaHub is the prefix with which clients write to a bucket that is shown as a mirror of the hub's.
const viaHub = api.HubAPIPrefix + "."

// mirroredKeys returns the subjects of an import whose bucket mirrors another one at the hub, or "".
// Clients write to that other bucket.
func mirroredKeys(st *jetstream.Stream) string {
	if bucket, ok := strings.CutPrefix(st.SharedConfig().Import.MirroredBucket, plan.BucketPrefix); ok && subject.Valid("$KV."+bucket+".>") {
		return "$KV." + bucket + ".>"
	}
	return ""
}

// needsApproval reports whether the hub could widen the writes of im without the owner's approval, by adding subjects
// to its stream.
func needsApproval(s *plan.Settings, im plan.Import) bool {
	return im.Bound() == ">" && slices.Contains(s.Approved, im.Stream)
}

// writeBounds returns the patterns within which the import im, whose stream is st, takes writes.
func writeBounds(s *plan.Settings, im plan.Import, st *jetstream.Stream) []string {
	if approved := st.SharedConfig().Import.Local.Approved; approved != nil && needsApproval(s, im) {
		return approved
	}
	return []string{im.AtEdge().Bound()}
}

// writeRoutes returns the handlers that the visible imports need.
func writeRoutes(s *plan.Settings, streams []*jetstream.Stream) (routes []writeRoute) {
	for _, st := range streams {
		im, ok := listed(s, st)
		if !ok || st.Hidden() || st.SharedConfig().Import == nil {
			continue
		}
		if keys := mirroredKeys(st); keys != "" {
			routes = append(routes, writeRoute{st.Account(), im.Name(), viaHub + keys, keys})
		}
		for _, bound := range writeBounds(s, im, st) {
			for _, subj := range st.SharedConfig().Import.Subjects {
				if subject.Subset(bound, subj) {
					subj = bound
				}
				if subject.Overlaps(subj, bound) {
					routes = append(routes, writeRoute{st.Account(), im.Name(), subj, bound})
				}
			}
		}
	}
	return routes
}

// NewImportSubjects returns the subjects that may belong to imports which clients cannot see yet. It omits those that a
// live entry with a prefix takes, and those that only the hub knows; see [Status.SubjectsUnknown].
func NewImportSubjects(s *plan.Settings, engine *jetstream.Engine) (account string, subjects []string) {
	for _, im := range s.Imports {
		hidden, _ := engine.HiddenImport(accountOf(s), im.Name()) // first, because it may become the visible one
		if st, ok := engine.StreamOf(accountOf(s), im.Name()); ok && st.SharedConfig().Import != nil {
			continue
		}
		for _, subj := range expectedSubjects(im, hidden) {
			prefixed := func(live plan.Live) bool {
				return live.IsUp() && live.Prefix != "" && subject.Subset(subj, live.Subject())
			}
			if !slices.ContainsFunc(s.Live, prefixed) {
				subjects = append(subjects, subj)
			}
		}
	}
	return accountOf(s), subjects
}

// expectedSubjects returns the subjects of a new import, as far as the edge knows them. Those of a whole stream come
// with the hub's first answer, and are kept in hidden, which may be nil.
func expectedSubjects(im plan.Import, hidden *jetstream.Stream) []string {
	if bound := im.AtEdge().Bound(); bound != ">" {
		return []string{bound}
	}
	if hidden == nil {
		return nil
	}
	return hidden.SharedConfig().Import.Subjects
}

// WhyNoWrite returns why the import im would not take a client's publish to subj, or "" if it would
// pass the message to the link.
func (e *Edge) WhyNoWrite(im plan.Import, subj string) string {
	settings, _, _ := e.state()
	if reason := e.readOnly(settings, im.Name()); reason != "" {
		return reason
	}
	switch _, st := e.streams(accountOf(settings), im.Name()); {
	case st == nil || st.SharedConfig().Import == nil:
		return "it takes no writes until clients can read it"
	case !subject.Matches(im.Bound(), subj):
		return "its filter does not select " + subj
	case !anyMatches(st.SharedConfig().Import.Subjects, subj):
		return "the hub's stream takes no publishes to this subject"
	case !anyMatches(writeBounds(settings, im, st), subj):
		return "the hub has added the subject since the owner accepted the import; name the import in the edge's own `imports` to permit it"
	case !plan.Writable([]byte(subj)):
		return "the subject is reserved"
	case inAny(ownSubjects(settings, e.o.Engine.Streams()), subj):
		return "a stream of this edge has the subject"
	}
	return ""
}

// expectingChunks returns m, unless it is the description of an object. It then returns a copy that
// the hub stores only if it has all the object's chunks.
func expectingChunks(m *broker.Msg) *broker.Msg {
	if !subject.Matches("$O.*.M.>", m.Subject) {
		return m
	}
	o, ok := api.DescribedObject(m.Data)
	chunks := fmt.Sprintf("$O.%s.C.%s", subject.Token(m.Subject, 1), o.NUID)
	if !ok || !subject.ValidPublished(chunks) {
		return m
	}
	described := *m
	described.Header = wire.WithHeader(nil, m.Header, api.HeaderExpectedMsgs, fmt.Sprint(o.Chunks, " ", chunks))
	return &described
}

// stale reports whether the import st is paused, cut off, out of room or still catching up. A current import lacks
// only messages that are on their way, such as the one that a client has just written.
func (e *Edge) stale(st *jetstream.Stream) bool {
	settings, _, _ := e.state()
	if im, ok := listed(settings, st); !ok || e.paused(im) != "" || st.Copies()[0].Error != nil {
		return true
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.importOf(st.Name()).reached
}

// GuardRemoval returns the header for a client's write to subj; see [imports.Import.GuardRemoval] and
// [imports.Import.ExpectHistory]. A current import may still lack what this edge has just written, and its clients
// may remove that.
func (e *Edge) GuardRemoval(subj, header, data []byte) []byte {
	st := e.writtenImport(subj, header)
	guarded := header
	if rollup, ok := wire.HeaderValue(header, "Nats-Rollup"); ok && st != nil {
		if !e.recent.has(subj, strings.EqualFold(string(rollup), "all")) || e.stale(st) {
			guarded = st.Import().GuardRemoval(string(subj), header, data)
		}
	}
	if len(guarded) == len(header) { // a refused removal must not let its repetition pass
		e.recent.add(subj)
	}
	if st == nil {
		return header
	}
	return st.Import().ExpectHistory(guarded)
}

// writtenImport returns the import through which a client writes to subj. It returns nil if there is
// none, or if the write's header needs no guard.
func (e *Edge) writtenImport(subj, header []byte) *jetstream.Stream {
	if !bytes.Contains(header, []byte("Nats-")) {
		return nil
	}
	return e.importFor(subj)
}

// ReadOnly returns why the import that a write or a removal on subj is for takes none, or "".
func (e *Edge) ReadOnly(subj []byte) string {
	settings, _, _ := e.state()
	if settings == nil {
		return ""
	}
	var name string
	subj = bytes.TrimPrefix(subj, []byte(viaHub))
	switch st := e.importFor(subj); {
	case st != nil:
		name = st.Name()
	case subject.Matches("$KV.*.>", subj): // the bucket may not have arrived yet
		name = plan.BucketPrefix + subject.Token(string(subj), 1)
	case !plan.Writable(subj): // a request ends with the stream's name
		name = string(subj[bytes.LastIndexByte(subj, '.')+1:])
	}
	return e.readOnly(settings, name)
}

// readOnly is like ReadOnly for the import of that name. While it changes its origin, both the old and the new one count.
func (e *Edge) readOnly(s *plan.Settings, name string) string {
	if i := slices.IndexFunc(s.Imports, plan.ImportNamed(name)); i >= 0 && s.Imports[i].Renamed() {
		return api.RenamedWrite(s.Imports[i].Stream)
	}
	switch _, st := e.streams(accountOf(s), name); {
	case st == nil || st.SharedConfig().Import == nil:
	case st.SharedConfig().Import.Relayed:
		return plan.RelayedWrite
	case st.SharedConfig().RenamedImport():
		return api.RenamedWrite(name)
	}
	return ""
}

// importFor returns the import whose stream at the hub has subj, or nil.
func (e *Edge) importFor(subj []byte) *jetstream.Stream {
	settings, _, _ := e.state()
	if settings == nil {
		return nil
	}
	for _, im := range settings.Imports {
		_, st := e.streams(accountOf(settings), im.Name())
		if st == nil || st.SharedConfig().Import == nil {
			continue
		}
		keys := mirroredKeys(st)
		isMirroredKey := keys != "" && subject.Matches(keys, subj)
		if isMirroredKey || anyMatches(st.SharedConfig().Import.Subjects, subj) {
			return st
		}
	}
	return nil
}

// guarded returns m, or a copy with the header from [Edge.GuardRemoval].
func (e *Edge) guarded(m *broker.Msg) *broker.Msg {
	header := e.GuardRemoval(bytes.TrimPrefix(m.Subject, []byte(viaHub)), m.Header, m.Data)
	if len(header) == len(m.Header) {
		return m
	}
	guarded := *m
	guarded.Header = header
	return &guarded
}

// asWrite returns what the handler r passes to the hub for m, or nil.
func (e *Edge) asWrite(r writeRoute, m *broker.Msg) *broker.Msg {
	switch {
	case r.subject == viaHub+r.bound:
	case !subject.Matches(r.bound, m.Subject) || !plan.Writable(m.Subject):
		return nil
	case inAny(*e.reserved.Load(), m.Subject): // a stream of the edge has the subject
		return nil
	case !m.HasConfirmation() && m.GoesToHub(): // only the link can confirm a write
		return nil
	case m.FromLeafNode():
		return e.marked(r, m)
	}
	return m
}

// routeWrites makes the broker's handlers match the imports in s. The handlers that stay miss no
// message meanwhile.
func (e *Edge) routeWrites(s *plan.Settings) {
	if e.o.Write == nil {
		return
	}
	account, awaited := NewImportSubjects(s, e.o.Engine) // first, so that an import that appears now is in one of the lists
	streams := e.o.Engine.Streams()
	routes := writeRoutes(s, streams)
	reserved := slices.DeleteFunc(ownSubjects(s, streams), func(own subject.Set) bool {
		return !slices.ContainsFunc(routes, func(r writeRoute) bool { return own.Overlaps(subject.SetOf(r.subject)) })
	})
	e.reserved.Store(&reserved)
	for _, r := range routes {
		if e.writes[r] != nil {
			continue
		}
		sub, err := e.o.Engine.BrokerAccount(r.account).HandleWrites(r.subject, func(m *broker.Msg) {
			w := e.asWrite(r, m)
			written := w != nil && e.o.Write(e.guarded(expectingChunks(w)))
			if !written {
				m.Decline()
			}
		})
		if err == nil { // decodeGrant has validated the subject
			e.writes[r] = sub
		}
	}
	for r, sub := range e.writes {
		if !slices.Contains(routes, r) {
			sub.Close()
			delete(e.writes, r)
		}
	}
	old := e.awaited
	e.awaited = nil
	if len(awaited) > 0 {
		e.awaited = e.o.Engine.BrokerAccount(account).ExpectAtHub("the import has not arrived from the hub yet; status shows why")
		e.awaited.Set(awaited)
	}
	if old != nil {
		old.Set(nil)
	}
}
