package site

import (
	"errors"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/sync/export"
)

// The pause between two restarts of a link whose streams have missed an edit doubles within these bounds.
const minResettle, maxResettle = 2 * time.Second, 5 * time.Minute

// captures runs the exports by subject with the edge's code, which reads this node's replicas. So it waits until
// the replicas that it needs have caught up.
type captures struct {
	term    *term
	current atomic.Pointer[export.Captures] // nil until the streams match the link's exports

	// Only tenure.run uses these.
	pause    retry.Backoff
	next     time.Time
	subjects map[accounts.StreamID][]string // of all streams, at the last review
}

// Settle implements [uplink.Home]. It waits a moment for the replicas, so that the link begins with its holds.
func (t *term) Settle(choices []export.SubjectExport, named export.Named) {
	t.captures.current.Store(nil)
	var wg sync.WaitGroup
	for _, k := range t.exportedStreams() {
		wg.Go(func() { t.replicas.admit(k) })
	}
	wg.Wait()
	if t.captures.ready() {
		t.captures.settle(export.NewCaptures(t.server.Engine, t.editor, choices, named))
	}
}

func (c *captures) settle(next export.Captures) {
	c.term.editor.failed.Store(false)
	next.Settle(c.term.states, c.term.server.Log)
	c.current.Store(&next)
}

// ready reports whether this node can read the streams of the exports by subject. It leaves out those that
// cannot be exported, because their exports say so.
func (c *captures) ready() bool {
	r, ready := c.term.replicas, true
	for _, k := range c.term.suppliers() {
		if _, ok := r.Stream(k.Account, k.Name); !ok && r.Check(k.Account, k.Name) == nil {
			ready = false
		}
	}
	return ready
}

// Find implements [export.Finder]. Until the streams are ready it finds none, as if they were under repair.
func (r *replicas) Find(x *export.SubjectExport) (export.Location, error) {
	c := &r.term.captures
	if current := c.current.Load(); current != nil && c.ready() {
		return current.Find(x)
	}
	return export.Location{}, nil
}

// review restarts a link that could not settle its streams, because that must happen while no export runs. It also
// tells the link of changed subjects in the streams that this node lacks.
func (c *captures) review() {
	t := c.term
	subjects := map[accounts.StreamID][]string{}
	for s := range t.node.Cluster.State().All() {
		subjects[s.Key()] = s.Config.Subjects
	}
	if !reflect.DeepEqual(subjects, c.subjects) {
		c.subjects = subjects
		t.server.Engine.ReviewStreams()
	}
	if c.current.Load() != nil && !t.editor.failed.Load() {
		c.pause = 0
		return
	}
	if t.server.Config().HubUnknown != "" || time.Now().Before(c.next) || !c.ready() {
		return
	}
	if err := t.server.RestartLink(); err != nil && !errors.Is(err, node.ErrStopping) {
		t.server.Log.Warn("the link cannot restart to set up the streams of its exports; trying again", "error", err)
	}
	c.next = time.Now().Add(c.pause.Next(minResettle, maxResettle))
}

// suppliers returns the streams from which exports by subject take messages, or have taken them.
func (t *term) suppliers() (list []accounts.StreamID) {
	exports := t.server.Config().Exports
	for s := range t.node.Cluster.State().All() {
		k := s.Key()
		supplies := s.Config.IsCapture()
		for i := range exports {
			supplies = supplies || keyOf(exports[i].Account, k.Name) == k && stores(&s.Config, exports[i].Subjects)
		}
		if st := t.replicas.local(k); supplies || st != nil && slices.ContainsFunc(st.Holds(), selects) {
			list = append(list, k)
		}
	}
	return list
}

func stores(cfg *api.StreamConfig, subjects []string) bool {
	return subject.AnyOverlap(cfg.Subjects, subjects)
}

// selects reports whether a hold on a client's stream belongs to an export by subject.
func selects(h export.Hold) bool { return len(h.Subjects) > 0 }

// exportedStreams returns the suppliers, and the streams that exports name.
func (t *term) exportedStreams() []accounts.StreamID {
	list := t.suppliers()
	for _, x := range t.server.Config().Exports {
		if k := keyOf(x.Account, x.Stream); x.Stream != "" && !slices.Contains(list, k) {
			list = append(list, k)
		}
	}
	return list
}

// Storing implements [export.Replicas].
func (r *replicas) Storing(account string, subjects []string) (names []string) {
	for _, cfg := range r.term.editor.Configs(keyOf(account, "").Account) {
		if stores(&cfg, subjects) {
			names = append(names, cfg.Name)
		}
	}
	return names
}

// Holds leaves out the holds of exports by name, because none of them outlasts its export here.
func (r *replicas) Holds() (list []export.Held) {
	for _, h := range export.HoldsIn(r.engine()) {
		if s := r.listed(keyOf(h.Account, h.Stream)); s != nil && (s.Config.IsCapture() || selects(h.Hold)) {
			list = append(list, h)
		}
	}
	return list
}
