package deliver

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
)

// undelivered is a stream of exports that a bridge's `out` names, and whose messages nothing publishes at the hub.
type undelivered struct {
	bridge, filter string
	stream         accounts.StreamID
}

// undeliveredExports finds those streams. It keeps the start of their delivery, and fails the check meanwhile.
type undeliveredExports struct {
	host     *host.Host
	applied  atomic.Pointer[config.Config]
	reloaded lifecycle.Signal

	mu     sync.Mutex
	config *config.Config  // from which list follows
	stale  <-chan struct{} // is closed when the plans change
	list   []undelivered
}

func (u *undeliveredExports) conditions() (list health.List) {
	const text = "bridge %s gets nothing for %q from stream %s: add that stream and those subjects to `deliver`, or narrow `out`, and reload. "
	cfg := u.host.Config()
	found, _ := u.current(cfg, u.host.Registry())
	for _, x := range found {
		fate := "The messages wait in the stream"
		if cfg.Deliver.Overlaps(x.stream.Account, x.stream.Name, ">") {
			fate = "Its entry skips them meanwhile; the manual's section \"Send skipped sales\" sends those"
		}
		object := fleet.BridgeObject(x.bridge)
		object.Part = x.stream.Name
		list.Add(health.BridgeFailing.New(text+fate, x.bridge, x.filter, x.stream.Name).Of(object))
	}
	return list
}

// apply notes that the deliverers have the entries of cfg.
func (u *undeliveredExports) apply(cfg *config.Config) {
	u.applied.Store(cfg)
	u.reloaded.Wake()
}

// keepStarts tells the deliverers which streams the bridges await, until ctx ends.
func (u *undeliveredExports) keepStarts(ctx context.Context) {
	var caughtUp *registry.Registry // one that lags, or is missing, would make this node forget starts
	since := time.Now()             // other nodes may create a stream, and fill it, while this one catches up
	for ctx.Err() == nil {
		cfg, plans := u.applied.Load(), u.host.Registry()
		if len(cfg.Bridges()) > 0 && (plans == nil || plans != caughtUp) {
			if plans == nil || !plans.CatchUp() {
				retry.SleepOrWake(ctx, time.Second, u.reloaded)
				continue
			}
			caughtUp = plans
		}
		found, stale := u.current(cfg, plans)
		var streams []accounts.StreamID
		for _, x := range found {
			streams = append(streams, x.stream)
		}
		if err := u.host.Deliverers.Await(streams, since); err != nil {
			u.host.Log.Warn("the start of a bridge's stream is not saved yet", "err", err)
		}
		select {
		case <-ctx.Done():
		case <-u.reloaded:
		case <-stale:
		}
		since = time.Now()
	}
}

// current returns the streams, and a channel that is closed when the plans change. plans may be nil.
func (u *undeliveredExports) current(cfg *config.Config, plans *registry.Registry) ([]undelivered, <-chan struct{}) {
	if plans == nil || len(cfg.Bridges()) == 0 {
		return nil, nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if stale := plans.Changed(); u.config != cfg || u.stale != stale {
		u.config, u.stale = cfg, stale
		u.list = u.find(cfg, plans.Targets())
	}
	return u.list, u.stale
}

func (u *undeliveredExports) find(cfg *config.Config, targets []registry.Target) (list []undelivered) {
	for _, b := range cfg.Bridges() {
		filters := map[string]string{} // by stream
		for _, filter := range b.Out {
			patterns := config.FilterSubjects(filter)
			for i := range targets {
				for _, stream := range unpublished(cfg, b.Account, &targets[i], patterns) {
					filters[stream] = filter
				}
			}
		}
		for _, stream := range slices.Sorted(maps.Keys(filters)) {
			c := u.host.Streams().Config(b.Account, stream)
			if passesOn := c != nil && (c.RePublish != nil || c.SubjectTransform != nil); !passesOn {
				list = append(list, undelivered{b.Name, filters[stream], accounts.StreamOf(b.Account, stream)})
			}
		}
	}
	return list
}

// unpublished returns the streams to which an edge of the account exports subjects of the patterns, if neither
// `deliver` nor a live entry brings those to the hub's subscribers.
func unpublished(cfg *config.Config, account string, t *registry.Target, patterns []string) (streams []string) {
	if cmp.Or(t.Account, accounts.Global) != account {
		return nil
	}
	for _, x := range t.Exports {
		named := subject.Intersection(subjectsAtHub(x), patterns)
		published := func(pattern string) bool {
			live := func(l plan.Live) bool { return l.IsUp() && subject.Overlaps(l.HubSubject(), pattern) }
			return cfg.Deliver.Overlaps(account, "", pattern) || slices.ContainsFunc(t.Live, live)
		}
		if x.IsPlain() && len(named) > 0 && !slices.ContainsFunc(named, published) {
			streams = append(streams, x.To)
		}
	}
	return streams
}
