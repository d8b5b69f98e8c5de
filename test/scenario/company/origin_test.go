package company

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/subject"
	"petiole/internal/testkit/transfertest"
)

// origin is a stream that others copy. It knows what was published, and what may have been removed.
type origin struct {
	c         *company
	at        []*machine // a shop, or the nodes of the hub
	cfg       jetstream.StreamConfig
	snapshots []snapshot

	mu        sync.Mutex // guards the following
	posts     []*post
	purgeable map[*message]bool // what a purge may have removed
	rollbacks []rollback
}

// post is a message that was published to an origin.
type post struct {
	*message
	acked time.Time // zero without an acknowledgement
	seq   uint64
}

// snapshot is a backup of one stream.
type snapshot struct {
	*transfertest.Backup
	began time.Time
}

// rollback undoes what a stream has stored in a period. If from is zero, the stream began empty.
type rollback struct {
	from, until time.Time
	alone       bool // the other streams of its machine did not go back
}

// undoes reports whether r may undo something that was stored between from and until. A zero until is unknown.
func (r rollback) undoes(from, until time.Time) bool {
	return !from.After(r.until) && (until.IsZero() || !until.Before(r.from))
}

// hubOrigin returns a stream of the hub that does not exist yet.
func (c *company) hubOrigin(cfg jetstream.StreamConfig, replicated bool) *origin {
	if replicated {
		cfg.Replicas = len(c.hubs)
	}
	return &origin{c: c, at: c.hubs, cfg: cfg}
}

// host returns a machine whose clients reach the stream.
func (o *origin) host() *machine {
	if o.at[0].isShop {
		return o.at[0]
	}
	return o.c.hub()
}

// create creates the stream, unless it exists.
func (o *origin) create() error {
	return o.c.visit(o.host(), func(cl *client) error {
		_, err := cl.js.CreateStream(cl.ctx, o.cfg)
		return err
	})
}

func (o *origin) read() ([]*jetstream.RawStreamMsg, error) { return o.c.read(o.host(), o.cfg.Name) }

// publish sends m once.
func (o *origin) publish(cl *client, m *message, header nats.Header) error {
	return o.record(m, func() (uint64, error) {
		ack, err := cl.js.PublishMsg(cl.ctx, &nats.Msg{Subject: m.subject, Header: header, Data: m.payload}, jetstream.WithRetryAttempts(0))
		if err != nil {
			return 0, err
		}
		return ack.Sequence, nil
	})
}

// record calls write, which stores m, and records the outcome.
func (o *origin) record(m *message, write func() (seq uint64, _ error)) error {
	p := &post{message: m}
	o.mu.Lock()
	o.posts = append(o.posts, p)
	o.mu.Unlock()
	seq, err := write()
	o.c.logf("POST %v to %s: %d, %v", m, o.cfg.Name, seq, err)
	if err == nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		p.acked, p.seq = time.Now(), seq
	}
	return err
}

// burst is the parameters of [origin.burst].
const burst params = " count=1|3|12 size=0|0|3000|20000 every=0s|5ms|700ms"

// burst publishes beside the following steps, to each subject in turn.
func (o *origin) burst(at *machine, a args, subjects ...string) {
	o.c.spawn(func() {
		o.c.visit(at, func(cl *client) (err error) {
			for i := 0; i < a.number("count") && err == nil; i++ {
				err = o.publish(cl, o.c.message(at, subjects[i%len(subjects)], a.number("size")), nil)
				time.Sleep(a.duration("every"))
			}
			return err
		})
	})
}

// publishLast publishes one message in a sound world, to show that all still works.
func (o *origin) publishLast(subject string) {
	o.c.insist("publish to "+o.cfg.Name, func() error {
		at := o.host()
		return o.c.visit(at, func(cl *client) error { return o.publish(cl, o.c.message(at, subject, 0), nil) })
	})
}

// published returns the posts so far.
func (o *origin) published() (list []post) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.posts {
		list = append(list, *p)
	}
	return list
}

// postOf returns the post of m. Its message is nil if m was not published to o.
func (o *origin) postOf(m *message) post {
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := slices.IndexFunc(o.posts, func(p *post) bool { return p.message == m }); i >= 0 {
		return *o.posts[i]
	}
	return post{}
}

// purge removes the matching messages. It names a sequence, so that a late request removes nothing newer.
func (o *origin) purge(filter string) {
	o.c.visit(o.host(), func(cl *client) error {
		s, err := cl.js.Stream(cl.ctx, o.cfg.Name)
		if err != nil || s.CachedInfo().State.Msgs == 0 {
			return err
		}
		o.mayPurge(func(m *message) bool { return subject.Matches(filter, m.subject) })
		return s.Purge(cl.ctx, jetstream.WithPurgeSubject(filter), jetstream.WithPurgeSequence(s.CachedInfo().State.LastSeq+1))
	})
}

// mayPurge permits the removal of such posts so far.
func (o *origin) mayPurge(such func(*message) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.purgeable == nil {
		o.purgeable = map[*message]bool{}
	}
	for _, p := range o.posts {
		o.purgeable[p.message] = o.purgeable[p.message] || such(p.message)
	}
}

// purged reports whether a purge may have removed m.
func (o *origin) purged(m *message) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.purgeable[m]
}

// snapshotParams is the parameters of [origin.saveOrRestore].
const snapshotParams params = " from=newest|newest|newest|oldest|nothing again=no|no|yes"

// saveOrRestore replaces the stream with a snapshot or an empty one. It takes a snapshot instead if
// there is none, or if "again" says so.
func (o *origin) saveOrRestore(a args) {
	switch {
	case len(o.snapshots) == 0 || a.yes("again"):
		o.c.visit(o.host(), func(cl *client) (err error) {
			s := snapshot{began: time.Now()}
			if s.Backup, err = transfertest.Take(cl.Conn, o.cfg.Name, nil); err == nil {
				o.snapshots = append(o.snapshots, s)
			}
			return err
		})
	case a["from"] == "nothing":
		o.replace(snapshot{})
	case a["from"] == "oldest":
		o.replace(o.snapshots[0])
	default:
		o.replace(o.snapshots[len(o.snapshots)-1])
	}
}

func (o *origin) replace(with snapshot) {
	o.mu.Lock()
	i := len(o.rollbacks)
	o.rollbacks = append(o.rollbacks, rollback{with.began, time.Now().Add(2 * patience), true})
	o.mu.Unlock()
	o.c.insist("replace "+o.cfg.Name, func() error {
		return o.c.visit(o.host(), func(cl *client) error {
			if err := cl.js.DeleteStream(cl.ctx, o.cfg.Name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
				return err
			}
			if with.Backup == nil {
				return o.create()
			}
			_, err := with.Restore(cl.Conn)
			return err
		})
	})
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rollbacks[i].until = time.Now()
}

// notice reports whether e takes the stream back, and records that.
func (o *origin) notice(e *event) bool {
	if e.cause != restored && e.cause != replaced || !slices.Contains(o.at, e.at) || o.cfg.Replicas > 1 {
		return false
	}
	r := rollback{from: e.from, until: time.Now()}
	if len(o.at) > 1 && o.wentBack(func(r rollback) bool { return r.alone && !r.until.Before(e.from) }) {
		r.from = time.Time{} // the cluster knows a stream that the node's backup lacks
	}
	if e.cause == replaced {
		o.snapshots = nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rollbacks = append(o.rollbacks, r)
	return true
}

// history returns the rollbacks so far.
func (o *origin) history() []rollback {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.rollbacks)
}

// wentBack reports whether the stream has had such a rollback.
func (o *origin) wentBack(such func(rollback) bool) bool {
	return slices.ContainsFunc(o.history(), such)
}

// undone reports whether a rollback may have removed p.
func (o *origin) undone(p post) bool {
	return o.wentBack(func(r rollback) bool { return r.undoes(p.made, p.acked) || o.outlived(r, p) })
}

// outlived reports whether a node may have taken p for the stream that r has deleted.
func (o *origin) outlived(r rollback, p post) bool {
	return slices.ContainsFunc(o.at, func(node *machine) bool {
		return (p.from == node || p.from.isShop) && o.lingers(r, node, p.made)
	})
}

// readsOld reports whether a node may have served a deleted stream after t.
func (o *origin) readsOld(t time.Time) bool {
	return o.wentBack(func(r rollback) bool {
		return slices.ContainsFunc(o.at, func(node *machine) bool { return o.lingers(r, node, t) })
	})
}

// lingers reports whether node may not know at t that r has deleted the unreplicated stream
// (docs/reference/cluster.md, "Failures").
func (o *origin) lingers(r rollback, node *machine, t time.Time) bool {
	const rejoin = 2 * time.Second
	return r.alone && o.cfg.Replicas <= 1 && len(o.at) > 1 && t.After(r.until) &&
		o.c.during(t.Add(-rejoin), r.until, []*machine{node}, lineCut, diskSlow) // with the bounds in this order, one event must span both
}

// due returns the posts that the copies must have, given what the stream has now. A work queue need
// not have them any more. A purged message is not due even if a restore has brought it back
// (docs/reference/imports.md).
func (o *origin) due(stored []*jetstream.RawStreamMsg) (list []post, _ error) {
	has := map[*message]bool{}
	for _, raw := range stored {
		has[o.c.identify(raw.Data)] = true
	}
	for _, p := range o.published() {
		switch {
		case o.purged(p.message):
		case has[p.message]:
			list = append(list, p)
		case p.acked.IsZero() || o.undone(p):
		case o.cfg.Retention == jetstream.WorkQueuePolicy:
			list = append(list, p)
		default:
			return nil, vanished("%v is not in %s", p, o.cfg.Name)
		}
	}
	return list, nil
}
