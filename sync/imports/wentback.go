package imports

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/sync/frame"
)

// A stream has gone back for an import if it lacks changes that the import has, as after a restore. The
// stream's leader then holds a protected import, and reports any other. See "Protection" in README.md.

// verdict is the hub's answer to want.Protected.
type verdict string

const (
	verdictFollow verdict = "follow"
	verdictHold   verdict = "hold"
)

// judge decides whether the import may follow the stream, and reports an unprotected one that goes back.
func (s *sender) judge(epochs history.List, st *storage.State) (verdict, error) {
	req := s.req
	shown := cmp.Or(req.Protected, &req.position)
	unseen := req.Protected == nil && req.Building // clients do not see a copy that is being built
	if !req.Import || unseen {
		return "", nil
	}
	back, err := s.wentBack(shown, epochs, st)
	if err != nil {
		return "", err
	}
	back = back && !s.accepted(shown, epochs, st)
	wouldEmpty := s.withholds && (req.Building || !s.importContinues(shown, epochs, st)) // a new copy would get no orders
	switch {
	case req.Protected != nil && (back || wouldEmpty):
		return verdictHold, nil
	case req.Protected != nil:
		return verdictFollow, nil
	case back && s.stream.SharedConfig().Storage != api.MemoryStorage: // each restart empties a memory stream
		if c, news := s.hub.setbacks.add(req, s.stream.UID()); news {
			s.hub.o.RecordEvent(c)
		}
	}
	return "", nil
}

// importContinues reports whether an import at p needs no rebuild.
func (s *sender) importContinues(p *position, epochs history.List, st *storage.State) bool {
	identity := s.stream.Identity()
	if valid(&want{Import: true, position: *p}, identity, epochs, st) {
		return true
	}
	return p.Origin == identity && lostAll(p.Through, s.stream.Lost(0), st)
}

// wentBack reports whether the stream lacks changes of an import at p. An invalid position does not prove
// that: a backup may have all messages, and lack only the epoch of a later restart.
func (s *sender) wentBack(p *position, epochs history.List, st *storage.State) (back bool, err error) {
	if p.Through == 0 || s.importContinues(p, epochs, st) {
		return false, nil
	}
	err = s.stream.View(func(store storage.Store, _ sync.Locker) error {
		newest, err := store.Load(p.NewestSeq)
		back = err != nil || newest.Time != p.NewestTime || command.Newer(p.Version, command.Version(st))
		return nil
	})
	return back, err
}

// accepted reports whether an operator has let an import at p follow the stream.
func (s *sender) accepted(p *position, epochs history.List, st *storage.State) bool {
	if s.superseded(p) {
		return true
	}
	return slices.ContainsFunc(s.hub.acceptances(s.req), func(a Acceptance) bool {
		return a.covers(p, s.stream.Identity(), epochs, st)
	})
}

// errAccepted makes the edge request a held feed again.
var errAccepted = &frame.Error{Code: frame.CodeMoved, Text: "the stream was accepted"}

// hold keeps a feed open and silent until an operator accepts the stream.
func (s *sender) hold(ctx context.Context) error {
	for {
		changed, st := s.hub.o.Accepted.Changed(), s.stream.State()
		epochs, err := s.stream.Epochs()
		if err != nil {
			return err
		}
		if _, err := s.watchAcceptance(); err != nil {
			return err
		}
		if !s.withholds && s.accepted(s.req.Protected, epochs, &st) {
			return errAccepted
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// maxNamedEdges bounds the edges that one event names.
const maxNamedEdges = 10

// setbacks lists the edges whose copies have gone back, for the text of each stream's event.
type setbacks struct {
	mu      sync.Mutex
	streams map[health.Object]*setback
}

type setback struct {
	uid   [16]byte // a restored or recreated stream starts a new list
	edges []string // sorted
}

// add notes the edge of req, and returns the event. It reports false if it knew that edge.
func (b *setbacks) add(req *request, uid [16]byte) (_ health.Condition, news bool) {
	stream := health.Object{Type: "stream", Name: req.Stream}
	edge := escape.Line(req.Edge)
	if req.Account != accounts.Global {
		stream.Account = req.Account
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.streams[stream]
	if s == nil || s.uid != uid {
		s = &setback{uid: uid}
		b.streams[stream] = s
	}
	i, known := slices.BinarySearch(s.edges, edge)
	if known {
		return health.Condition{}, false
	}
	s.edges = slices.Insert(s.edges, i, edge)
	edges := strings.Join(s.edges[:min(len(s.edges), maxNamedEdges)], ", ")
	if more := len(s.edges) - maxNamedEdges; more > 0 {
		edges += fmt.Sprintf(" and %d more", more)
	}
	remedy := "Load its current content again"
	if !plan.HasKeys(stream.Name) { // a second copy of a command would run again
		remedy = "Publish again what those edges still need and may have missed"
	}
	c := health.ImportWentBack.New("stream %s was restored or recreated, and its copies at these edges have gone back with it: %s. %s, and run `hub ack`; "+
		"an import with `protect: true` would keep its copy", accounts.Label(stream.Account, stream.Name), edges, remedy)
	return c.Of(stream).Occurred(1, time.Now()), true
}
