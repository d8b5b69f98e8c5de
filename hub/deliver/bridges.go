package deliver

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
)

// An exported message reaches a bridge only if `deliver`, `out` and the rights of `as` agree. This file finds where they do not.

// bridgeFeed is an entry of `deliver` that is meant for bridges. Only its deliverer calls it.
type bridgeFeed struct {
	config.Delivery
	host    *host.Host
	filters []string // of `out`
	matched bool     // one of them has matched a message of the stream
	// unconfirmed has the filters that no session is known to have yet. In a cluster another node may subscribe, after its own reload.
	unconfirmed []outFilter
}

// outFilter is a filter of one bridge's `out`.
type outFilter struct{ bridge, filter string }

// checkBridgesOf returns [deliver.Spec.CheckBridges].
func checkBridgesOf(h *host.Host, c config.Delivery) func([]string) error {
	feed := &bridgeFeed{Delivery: c, host: h}
	for _, b := range h.Config().BridgesOf(c.Account) {
		for _, filter := range b.Out {
			meant := append(withPrefix(filter), config.FilterSubjects(filter)...)
			if subject.AnyOverlap(c.Subjects, meant) {
				feed.filters = append(feed.filters, filter)
				feed.unconfirmed = append(feed.unconfirmed, outFilter{b.Name, filter})
			}
		}
	}
	if len(feed.filters) == 0 {
		return nil
	}
	return feed.check
}

// withPrefix returns the subjects of a filter behind the edges' prefix, which is easily forgotten.
func withPrefix(filter string) []string { return config.FilterSubjects("+/" + filter) }

func (f *bridgeFeed) check(subjects []string) error {
	for _, b := range f.host.Config().Bridges() {
		for _, filter := range f.host.UnreadableFilters(b.Name) {
			if slices.Contains(f.filters, filter) && subject.AnyOverlap(subjects, config.FilterSubjects(filter)) {
				return fmt.Errorf("its messages wait for bridge %s, whose user `as` may not read %q: permit that, and reload", b.Name, filter)
			}
		}
	}
	if err := f.checkSessions(subjects); err != nil {
		return err
	}
	if st, ok := f.host.Engine.StreamOf(cmp.Or(f.Account, accounts.Global), f.Stream); ok && !f.matched {
		patterns := config.FilterSubjects(f.filters...)
		stored, _ := st.Pending(patterns, 0)
		f.matched = stored > 0 || subject.AnyOverlap(subjects, patterns) // a mapping may lead there
	}
	if f.matched {
		return nil
	}
	for _, filter := range f.filters {
		if subject.AnyOverlap(subjects, withPrefix(filter)) {
			return fmt.Errorf("its messages wait, because the filter %q of `out` lacks the edges' prefix: write %q, and reload", filter, "+/"+filter)
		}
	}
	return &deliver.UnbridgedError{Filters: f.filters, Example: subjects[0]}
}

// checkSessions returns an error until each bridge that is meant to get the subjects has subscribed to them.
func (f *bridgeFeed) checkSessions(subjects []string) error {
	needed := func(o outFilter) bool { return subject.AnyOverlap(subjects, config.FilterSubjects(o.filter)) }
	if !slices.ContainsFunc(f.unconfirmed, needed) {
		return nil
	}
	for _, b := range f.host.Bridges() {
		subscribed := func(o outFilter) bool { return o.bridge == b.Name && slices.Contains(b.Subscribed, o.filter) }
		f.unconfirmed = slices.DeleteFunc(f.unconfirmed, subscribed)
	}
	i := slices.IndexFunc(f.unconfirmed, needed)
	if i < 0 {
		return nil
	}
	const text = "its messages wait until bridge %s has subscribed to %q: reload each node with that bridge, or see its error in `hub status`"
	return fmt.Errorf(text, f.unconfirmed[i].bridge, f.unconfirmed[i].filter)
}

// undeliveredExports finds the exports that a bridge's `out` names, and that nothing publishes at the hub.
type undeliveredExports struct {
	host *host.Host

	mu     sync.Mutex
	config *config.Config  // from which list follows
	stale  <-chan struct{} // is closed when the plans change
	list   health.List
}

func (u *undeliveredExports) conditions() health.List {
	cfg, registry := u.host.Config(), u.host.Registry()
	if registry == nil || len(cfg.Bridges()) == 0 {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	select {
	case <-u.stale:
		u.config = nil
	default:
	}
	if u.config != cfg {
		u.config, u.stale = cfg, registry.Changed()
		u.list = u.find(cfg, registry.Targets())
	}
	return u.list
}

func (u *undeliveredExports) find(cfg *config.Config, targets []registry.Target) (list health.List) {
	const text = "bridge %s gets nothing for %q from stream %s: add that stream and those subjects to `deliver`, or narrow `out`, and reload. " +
		"Only new messages go then; the manual's section \"Send skipped sales\" sends the earlier ones"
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
			if passesOn := c != nil && (c.RePublish != nil || c.SubjectTransform != nil); passesOn {
				continue
			}
			object := fleet.BridgeObject(b.Name)
			object.Part = stream
			list.Add(health.BridgeFailing.New(text, b.Name, filters[stream], stream).Of(object))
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
