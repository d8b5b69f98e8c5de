package imports

import (
	"errors"
	"fmt"
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// A cluster keeps an import as a replicated mirror. Its feed is an import's, so the hub protects it, and it follows
// removals. But it has no hidden successor: a rebuild deletes the mirror, and creates it again.

// Mirrors changes the streams of a clustered site. When a method returns nil, this node's replica shows the change.
type Mirrors interface {
	Create(account string, cfg *api.StreamConfig, plan jetstream.Plan) error
	Update(*jetstream.Stream, func(*api.StreamConfig)) error
	Delete(*jetstream.Stream) error
}

// maxHistory is the most values that a bucket keeps of a key. Clients refuse a bucket without such a limit.
const maxHistory = 64

func mirrorConfig(im plan.Import) *api.StreamConfig {
	return &api.StreamConfig{
		Name:        im.Stream,
		Description: "made for the import of " + im.Stream,
		Metadata:    map[string]string{api.MetaReplicatedImport: "true"},
		Mirror: &api.StreamSource{
			Name:          im.Stream,
			FilterSubject: im.Subject(),
			External:      &api.ExternalStream{APIPrefix: api.HubAPIPrefix},
		},
		MaxMsgsPer:  maxHistory,
		AllowDirect: true,
		DenyDelete:  true,
		DenyPurge:   true,
	}
}

// provideMirror is [Edge.provide] for a cluster.
func (e *Edge) provideMirror(account string, im plan.Import) bool {
	err := e.placeMirror(account, im)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.noteWait(im, err)
	return err == nil
}

func (e *Edge) placeMirror(account string, im plan.Import) error {
	if st, exists := e.o.Engine.StreamOf(account, im.Stream); exists {
		e.mu.Lock()
		invalid := e.importOf(im.Stream).invalid == st.UID()
		e.mu.Unlock()
		switch cfg := st.SharedConfig(); {
		case !cfg.MirrorsHub() || cfg.Mirror.Name != im.Stream || len(cfg.Mirror.SubjectTransforms) > 0:
			return fmt.Errorf("the cluster has another stream %s: delete that, or remove the import", im.Stream)
		case !cfg.IsReplicatedImport():
			return e.adoptMirror(st)
		case !invalid:
			return nil
		}
		if err := e.o.Mirrors.Delete(st); err != nil {
			return err
		}
	}
	err := e.o.Mirrors.Create(account, mirrorConfig(im), jetstream.Plan{})
	if errors.Is(err, api.ErrStreamNameExist) {
		return fmt.Errorf("this node has no replica of %s: give the stream one on each node with `nats stream edit --replicas`, or delete it", im.Stream)
	}
	return err
}

// adoptMirror makes a client's mirror the import, without its own limits. It keeps its values meanwhile.
func (e *Edge) adoptMirror(st *jetstream.Stream) error {
	defer e.reopen.Wake()
	return e.o.Mirrors.Update(st, func(cfg *api.StreamConfig) {
		cfg.SetMetadata(api.MetaReplicatedImport, "true")
		cfg.MaxMsgsPer = maxHistory
		cfg.MaxMsgs, cfg.MaxBytes, cfg.MaxAge = 0, 0, 0
	})
}

// pruneMirrors is [Edge.prune] for a cluster.
func (e *Edge) pruneMirrors(s *plan.Settings) (ok bool) {
	ok = true
	for _, st := range e.o.Engine.Streams() {
		// The plan still has an import whose edit the cluster has refused.
		refused := slices.ContainsFunc(s.Refused, func(r plan.Refusal) bool { return r.IsImportOf(st.Name()) })
		if _, wanted := listed(s, st); wanted || refused || s.PlanUnknown || !st.SharedConfig().IsReplicatedImport() {
			continue
		}
		if err := e.o.Mirrors.Delete(st); err != nil {
			e.o.Log.Warn("cannot delete an import that is no longer configured; trying again", "stream", st.Name(), "err", err)
			ok = false
		}
	}
	return ok
}

// replicated reports whether the feed fills a cluster's import.
func (f *edgeFeed) replicated() bool { return f.req.Config.IsReplicatedImport() }
