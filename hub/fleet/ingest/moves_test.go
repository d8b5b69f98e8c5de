package ingest_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

var (
	keepsNothing = plan.ExportSettings{Keep: plan.NoKeep}
	dropsOldest  = plan.ExportSettings{OnFull: plan.DropOldest}
)

// configured starts an edge's link as if a configuration file listed these exports.
func configured(t *testing.T, n *node, h *hub, timing link.Timing, exports ...transfer.Export) *link.Edge {
	t.Helper()
	var choices []export.SubjectExport
	for i := range exports {
		if c, ok := exports[i].BySubject(); ok {
			choices = append(choices, c)
		}
	}
	named := func(_, stream, to string) bool {
		return slices.ContainsFunc(exports, func(x transfer.Export) bool { return x.Stream == stream && x.To == to })
	}
	log := slog.New(slog.DiscardHandler)
	for _, x := range exports {
		if c, bySubject := x.BySubject(); !bySubject {
			export.InheritBacklog(n.engine, x.Stream, &c, choices, named, log)
		}
	}
	export.Settle(n.engine, choices, named, log)
	var parts []transfer.Export
	for _, x := range exports {
		c, bySubject := x.BySubject()
		if !bySubject {
			parts = append(parts, x)
			continue
		}
		for _, x.Subjects = range export.Parts(export.EngineEditor(n.engine), &c) {
			parts = append(parts, x)
		}
	}
	device, err := auth.LoadDevice(n.dir, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	e, err := link.NewEdge(link.EdgeOptions{
		Transport: network,
		Device:    device, Sources: export.SubjectSources(n.engine, choices, named), States: export.Meta(n.engine.Meta()),
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + h.link.Addr().String()}, Auth: auth.Login{User: "edge", Password: "pw"},
			TLS: auth.ClientTLS{Pinned: h.link.Fingerprint()}, Exports: parts, Timing: timing,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	e.Start()
	t.Cleanup(func() { e.Close() })
	return e
}

// subjectsOf returns the subjects of a stream's messages, in order.
func subjectsOf(n *node, name string) string {
	var got []string
	if s, ok := n.engine.Stream(name); ok {
		_ = s.Range(1, func(m storage.Message) bool { got = append(got, m.Subject); return true })
	}
	return strings.Join(got, " ")
}

// Messages that the edge has stored for an export reach the hub, however the export's subjects
// change or move to other exports. The edge stops storing subjects that no export wants any more.
func TestExportMoves(t *testing.T) {
	by := func(to string, subjects ...string) transfer.Export {
		return transfer.Export{Subjects: subjects, To: to, ExportSettings: keepsNothing}
	}
	for name, c := range map[string]struct {
		before, after []transfer.Export
		own           []string // subjects of a user's stream that is created between the two configurations
		publish       [2]string
		want          map[string]string // the expected subjects, by the hub's stream
		ends          string            // a subject that no stream at the edge stores afterwards
	}{
		"to a stream of one's own": {
			before: []transfer.Export{by("PLANT_A", "a.>")}, after: []transfer.Export{by("PLANT_A", "b.>")}, own: []string{"b.>"},
			publish: [2]string{"a.1 a.2", "b.1 b.2"}, want: map[string]string{"PLANT_A": "a.1 a.2 b.1 b.2"}, ends: "a.1",
		},
		"crosswise": {
			before: []transfer.Export{by("PLANT_A", "a.>"), by("PLANT_B", "b.>")}, after: []transfer.Export{by("PLANT_A", "b.>"), by("PLANT_B", "a.>")},
			publish: [2]string{"a.1 b.1", "a.2 b.2"}, want: map[string]string{"PLANT_A": "a.1 b.2", "PLANT_B": "b.1 a.2"},
		},
		"in two": {
			before: []transfer.Export{by("PLANT_A", "a.>")}, after: []transfer.Export{by("PLANT_B", "a.b"), by("PLANT_A", "a.c")},
			publish: [2]string{"a.b a.c", "a.b a.c"}, want: map[string]string{"PLANT_A": "a.b a.c a.c", "PLANT_B": "a.b"}, ends: "a.d",
		},
		"into one": {
			before: []transfer.Export{by("PLANT_A", "a"), by("PLANT_B", "b")}, after: []transfer.Export{by("PLANT_A", "a", "b")},
			publish: [2]string{"b b a", "a b"}, want: map[string]string{"PLANT_A": "b b a a b"},
		},
		"renamed": {
			before: []transfer.Export{by("PLANT_A", "a.>")}, after: []transfer.Export{by("PLANT_B", "a.>")},
			publish: [2]string{"a.1", "a.2"}, want: map[string]string{"PLANT_B": "a.1 a.2"},
		},
		"to two heirs": {
			before: []transfer.Export{by("PLANT_A", "a.>")}, after: []transfer.Export{by("PLANT_B", "a.b"), by("PLANT_C", "a.c")},
			publish: [2]string{"a.b a.c a.b", "a.c"}, want: map[string]string{"PLANT_B": "a.b a.b", "PLANT_C": "a.c a.c"}, ends: "a.d",
		},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			ctx, addr := context.Background(), h.link.Addr().String()
			publish := func(subjects string) {
				t.Helper()
				for s := range strings.FieldsSeq(subjects) {
					if _, err := js.Publish(ctx, s, nil); err != nil {
						t.Fatalf("%s: %v", s, err)
					}
				}
			}
			l := configured(t, edge, h, timing, c.before...)
			h.stop()
			publish(c.publish[0])
			l.Close()
			if len(c.own) > 0 {
				if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "OWN", Subjects: c.own, Retention: jetstream.InterestPolicy}); err != nil {
					t.Fatal(err)
				}
			}
			l = configured(t, edge, h, timing, c.after...)
			synctest.Wait() // an exporter closes the capture stream that it no longer needs
			publish(c.publish[1])
			if c.ends != "" {
				if m, err := js.Conn().Request(c.ends, nil, time.Second); err == nil {
					t.Errorf("%s is still captured: %s", c.ends, m.Data)
				}
			}
			h = startHub(t, h.dir, addr, nil)
			for to, want := range c.want {
				testwait.Until(t, fmt.Sprintf("%s to have %q", to, want), func() bool { return len(subjectsOf(h.node, to)) >= len(want) })
				if got := subjectsOf(h.node, to); got != want {
					t.Errorf("%s has %q, want %q", to, got, want)
				}
			}
			counted(t, l, uint64(len(strings.Fields(c.publish[0]+" "+c.publish[1]))), 0, 0)
			testwait.Until(t, "the edge to be rid of it", func() bool {
				return !slices.ContainsFunc(edge.engine.Streams(), func(s *engine.Stream) bool { return s.State().Msgs > 0 })
			})
		})
	}
}

// An interest stream keeps an export's messages from the moment that Settle is called. The edge's
// link is started only at the end of this test, so Settle alone must make the stream keep them.
func TestSettleHolds(t *testing.T) {
	type start struct{ subjects, publish string }
	for name, c := range map[string]struct {
		starts []start
		want   string
	}{
		"while the former stream drains": {[]start{{"a", "a"}, {"b", "b"}, {"b", "b"}}, "a b b"},
		"with more subjects":             {[]start{{"b", "b"}, {"b c", "c"}}, "b c"},
		"while the export waits":         {[]start{{"b", "b"}, {"b x", "b"}, {"b", "b"}}, "b b b"},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			own, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"b", "c"}, Retention: jetstream.InterestPolicy})
			if err != nil {
				t.Fatal(err)
			}
			x := transfer.Export{To: "PLANT"}
			for _, s := range c.starts {
				x.Subjects = strings.Fields(s.subjects)
				choice, _ := x.BySubject()
				export.Settle(edge.engine, []export.SubjectExport{choice}, func(_, _, _ string) bool { return false }, slog.New(slog.DiscardHandler))
				if _, err := js.Publish(t.Context(), s.publish, nil); err != nil {
					t.Fatal(err)
				}
			}
			info, err := own.Info(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if st := info.State; st.Msgs != st.LastSeq {
				t.Fatalf("the stream keeps %d of %d messages for the hub", st.Msgs, st.LastSeq)
			}
			configured(t, edge, h, timing, x)
			testwait.Until(t, "the hub to have "+c.want, func() bool { return subjectsOf(h.node, "PLANT") == c.want })
		})
	}
}

// During a hub outage, an export's subjects are removed from the edge's stream. The stream keeps
// their messages until the hub has them, and no longer.
func TestStreamLosesSubjects(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx, addr := context.Background(), h.link.Addr().String()
		cfg := jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a", "b"}, Retention: jetstream.InterestPolicy}
		if _, err := js.CreateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a"}, To: "PLANT"})
		h.stop()
		publish := func() {
			t.Helper()
			testwait.Until(t, "a to be captured", func() bool { _, err := js.Publish(ctx, "a", nil); return err == nil })
		}
		publish()
		cfg.Subjects = []string{"b"}
		if _, err := js.UpdateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		publish()
		h = startHub(t, h.dir, addr, nil)
		testwait.Until(t, "the hub to have both", func() bool { return last(h, "PLANT") == 2 })
		own, _ := edge.engine.Stream("OWN")
		testwait.Until(t, "the stream to be free", func() bool { return own.State().Msgs == 0 && len(own.Holds()) == 0 })
	})
}

// A stream that is created with interest or work-queue retention, or changed to it, drops no
// message before the hub has it.
func TestHeldFromTheStart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx, addr := context.Background(), h.link.Addr().String()
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"}, transfer.Export{Stream: "LATER", To: "PLANT_LATER"})
		const rounds = 20
		for range rounds {
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"r"}, Retention: jetstream.InterestPolicy}); err != nil {
				t.Fatal(err)
			}
			if _, err := js.Publish(ctx, "r", nil); err != nil {
				t.Fatal(err)
			}
			if s, _ := edge.engine.Stream("READINGS"); len(s.Holds()) != 1 {
				t.Fatal("a message has come before the stream keeps any for the hub")
			}
			if err := js.DeleteStream(ctx, "READINGS"); err != nil {
				t.Fatal(err)
			}
		}
		cfg := jetstream.StreamConfig{Name: "LATER", Subjects: []string{"l"}}
		if _, err := js.CreateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		if _, err := js.Publish(ctx, "l", nil); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "the hub to have it", func() bool { return last(h, "PLANT_LATER") == 1 })
		h.stop()
		for range 4 {
			if _, err := js.Publish(ctx, "l", nil); err != nil {
				t.Fatal(err)
			}
		}
		cfg.Retention = jetstream.InterestPolicy
		if _, err := js.UpdateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		s, _ := edge.engine.Stream("LATER")
		if n := s.State().Msgs; n < 4 {
			t.Errorf("%d messages are left, the hub lacks 4", n)
		}
		h = startHub(t, h.dir, addr, nil)
		testwait.Until(t, "all to be there, and gone here", func() bool { return last(h, "PLANT_LATER") == 5 && s.State().Msgs == 0 })
		if x := l.Status().Exports[1]; x.GapMsgs != 0 || x.DroppedMsgs != 0 {
			t.Errorf("%+v", x)
		}
	})
}

// A full work queue at the edge accepts messages again as soon as the hub has acknowledged the
// messages in it.
func TestQueueHasRoomAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx, slow := context.Background(), timing
		slow.RetryMin, slow.RetryMax = time.Hour, time.Hour // with this setting, a stream that is not full may learn of the hub's acknowledgements an hour late
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "WORK", Subjects: []string{"w"}, MaxMsgs: 2, Discard: jetstream.DiscardNew, Retention: jetstream.InterestPolicy,
		}); err != nil {
			t.Fatal(err)
		}
		configured(t, edge, h, slow, transfer.Export{Stream: "WORK", To: "PLANT"})
		s, _ := edge.engine.Stream("WORK")
		testwait.Until(t, "the stream to keep messages for the hub", func() bool { return len(s.Holds()) == 1 })
		for range 7 {
			testwait.Until(t, "room", func() bool { _, err := js.Publish(ctx, "w", nil); return err == nil })
		}
	})
}

// An export names an existing stream of the edge. The stream keeps messages for the hub from the
// moment that the link starts, and follows a change of the export's on_full option.
func TestNamedHoldFollowsExport(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a"}, MaxMsgs: 1}); err != nil {
			t.Fatal(err)
		}
		own, _ := edge.engine.Stream("OWN")
		l := configured(t, edge, h, timing, transfer.Export{Stream: "OWN", To: "PLANT", OnFull: plan.Reject})
		if len(own.Holds()) != 1 {
			t.Error("the link has started, and the stream holds nothing for it")
		}
		l.Close()
		configured(t, edge, h, timing, transfer.Export{Stream: "OWN", To: "PLANT", OnFull: plan.DropOldest})
		for i := range uint64(3) {
			if _, err := js.Publish(t.Context(), "a", nil); err != nil {
				t.Fatalf("the former on_full still counts: %v", err)
			}
			testwait.Until(t, "the hub to have it", func() bool { return last(h, "PLANT") == i+1 })
		}
	})
}

// When subjects of a user's stream are removed from an export, Settle reports how many waiting
// messages the hub will not get.
func TestSettleReportsAbandoned(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for subjects, want := range map[string]string{"a.b": "messages=1", "elsewhere": "messages=2"} {
			edge, _, js, _ := pair(t, nil)
			if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a.*"}, Retention: jetstream.InterestPolicy}); err != nil {
				t.Fatal(err)
			}
			var log strings.Builder
			settle := func(subject string) {
				export.Settle(edge.engine, []export.SubjectExport{{Subjects: []string{subject}, To: "PLANT"}}, func(_, _, _ string) bool { return false }, slog.New(slog.NewTextHandler(&log, nil)))
			}
			settle("a.*")
			for _, s := range []string{"a.b", "a.c"} {
				if _, err := js.Publish(t.Context(), s, nil); err != nil {
					t.Fatal(err)
				}
			}
			if settle(subjects); !strings.Contains(log.String(), want) {
				t.Errorf("%s: the log has %q", subjects, log.String())
			}
		}
	})
}
