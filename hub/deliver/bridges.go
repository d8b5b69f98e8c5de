package deliver

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/hub/host"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
)

// An exported message reaches a bridge only if `deliver`, `out` and the rights of `as` agree. This file finds where
// an entry of `deliver` does not, and undelivered.go where one is missing.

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
