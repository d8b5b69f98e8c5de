package consumer

import (
	"testing"

	"petiole/internal/jetstream/api"
)

// When the filter of a last-per-subject consumer is widened, the consumer does not deliver the
// older messages of the added subjects. When the filter is narrowed, it does not deliver messages
// that the new filter excludes.
func TestUpdateOfFilterLastPerSubject(t *testing.T) {
	for _, tc := range []struct {
		name, from, to string
		before         string // the delivery expected for one pull request before the update; empty: no request
		after          string
	}{
		{"widened, the list delivered", "a", "*", "in:4", "in:7 in:8"},
		{"widened before delivery", "a", "*", "", "in:4 in:7 in:8"},
		{"narrowed before delivery", "*", "a", "", "in:4 in:7"},
		{"narrowed between", "*", "a", "in:4", "in:7"},
		{"to another", "a", "b", "", "in:8"},
	} {
		for _, restart := range []bool{false, true} {
			cfg := explicit
			cfg.DeliverPolicy, cfg.FilterSubject = api.DeliverLastPerSubject, tc.from
			r := newRig(t, "b", "a", "c", "a", "b", "c").start(cfg)
			if tc.before != "" {
				r.next("in", "1")
			}
			r.want(tc.before)
			r.publish("a", "b")
			next := *r.m.Config()
			next.FilterSubject = tc.to
			r.m.Update(r.now, &next)
			r.pump()
			if restart {
				r.restart(r.m.Snapshot(), next)
			}
			r.next("in", `{"batch":9,"no_wait":true}`)
			if got := r.got(); got != tc.after {
				t.Errorf("%s, restart %v: delivered %q, want %q", tc.name, restart, got, tc.after)
			}
		}
	}
}

// Under older rules, a filter equal to the stream's subjects selected every message. Replaying such
// records must retain the same messages as before.
func TestEqualFilterInReplay(t *testing.T) {
	r := newRig(t, "other", "s")
	r.cfg.Subjects, r.cfg.Retention = []string{"s"}, api.InterestPolicy
	cfg := explicit
	cfg.FilterSubject = "s"
	whole := true
	env := r.env()
	env.LegacyFilters = func() bool { return whole }
	m := New("C", &cfg, r.now, env)
	if !m.NeedsAck(1, "other") || !m.NeedsAck(2, "s") {
		t.Error("replaying such records, the consumer does not need everything")
	}
	whole = false
	if m.NeedsAck(1, "other") || !m.NeedsAck(2, "s") {
		t.Error("replaying later records, the consumer does not need what its filter selects")
	}
}
