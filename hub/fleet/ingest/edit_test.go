package ingest_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// send publishes an empty message to each subject.
func send(t *testing.T, js jetstream.JetStream, subjects string) {
	t.Helper()
	for s := range strings.FieldsSeq(subjects) {
		_, err := js.Publish(t.Context(), s, nil)
		must(t, err)
	}
}

// arrive waits until the hub's stream has as many messages as the argument want lists subjects, and
// checks that the subjects match.
func arrive(t *testing.T, h *hub, to, want string) {
	t.Helper()
	testwait.Until(t, fmt.Sprintf("%s to have %q", to, want), func() bool { return len(subjectsOf(h.node, to)) >= len(want) })
	if got := subjectsOf(h.node, to); got != want {
		t.Errorf("%s has %q, want %q", to, got, want)
	}
}

// counted waits until the edge's exports report the given number of messages as stored at the hub.
// Then it checks the numbers of waiting and lost messages.
func counted(t *testing.T, l *link.Edge, stored, waiting, lost uint64) {
	t.Helper()
	var sum fleet.Ledger
	testwait.Until(t, fmt.Sprint(stored, " messages to count as stored"), func() bool {
		sum = fleet.Ledger{}
		for _, x := range l.Status().Exports {
			sum.Add(&x.Ledger)
		}
		return sum.Stored >= stored
	})
	if sum.Stored != stored || sum.Waiting != waiting || sum.Lost.Total().Msgs != lost {
		t.Errorf("%+v, want %d stored, %d waiting and %d lost", sum, stored, waiting, lost)
	}
}

// An export is changed to write to another stream at the hub. The new stream gets only the messages
// that were still waiting, and none that the old stream has. The same holds for the way back.
func TestRenameSendsOnlyTheBacklog(t *testing.T) {
	lazy := timing
	lazy.RetryMin = time.Hour // delays the moment at which the edge tells its own streams what the hub has acknowledged
	for name, c := range map[string]struct {
		export transfer.Export
		own    *jetstream.StreamConfig
	}{
		"capture stream":  {export: transfer.Export{Subjects: []string{"a.*"}}},
		"with a keep":     {export: transfer.Export{Subjects: []string{"a.*"}, ExportSettings: plan.ExportSettings{Keep: "1h"}}},
		"client's stream": {transfer.Export{Subjects: []string{"a.*"}}, &jetstream.StreamConfig{}},
		"interest":        {transfer.Export{Stream: "OWN"}, &jetstream.StreamConfig{Retention: jetstream.InterestPolicy}},
		"kept interest":   {transfer.Export{Stream: "OWN", Keep: "1h"}, &jetstream.StreamConfig{Retention: jetstream.InterestPolicy}},
		"work queue":      {transfer.Export{Stream: "OWN"}, &jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			if c.own != nil {
				c.own.Name, c.own.Subjects = "OWN", []string{"a.*"}
				_, err := js.CreateStream(t.Context(), *c.own)
				must(t, err)
			}
			c.export.To = "PLANT_A"
			l := configured(t, edge, h, lazy, c.export)
			send(t, js, "a.1")
			arrive(t, h, "PLANT_A", "a.1")
			send(t, js, "a.2 a.3")
			arrive(t, h, "PLANT_A", "a.1 a.2 a.3")
			testwait.Until(t, "acknowledged", through(l, 3))
			must(t, l.Close())
			send(t, js, "a.4")
			c.export.To = "PLANT_B"
			l = configured(t, edge, h, timing, c.export)
			send(t, js, "a.5")
			arrive(t, h, "PLANT_B", "a.4 a.5")
			counted(t, l, 2, 0, 0)
			must(t, l.Close())
			send(t, js, "a.6")
			c.export.To = "PLANT_A"
			l = configured(t, edge, h, timing, c.export)
			send(t, js, "a.7")
			arrive(t, h, "PLANT_A", "a.1 a.2 a.3 a.6 a.7")
			counted(t, l, 5, 0, 0)
		})
	}
}

// An edge stores the messages for its exports in a stream that it creates itself. If no export
// matches some of those messages any more, they are kept until one does again.
func TestStrandedBacklogWaits(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		by := func(to string, subjects ...string) transfer.Export {
			return transfer.Export{Subjects: subjects, To: to, ExportSettings: keepsNothing}
		}
		must(t, configured(t, edge, h, timing, by("PLANT_A", "a.>")).Close())
		send(t, js, "a.b.1 a.c.1 a.b.2 a.d")

		l := configured(t, edge, h, timing, by("PLANT_B", "a.b.*"))
		send(t, js, "a.b.3")
		arrive(t, h, "PLANT_B", "a.b.1 a.b.2 a.b.3")
		counted(t, l, 3, 2, 0)
		must(t, l.Close())

		l = configured(t, edge, h, timing, by("PLANT_A", "a.>"))
		send(t, js, "a.e")
		arrive(t, h, "PLANT_A", "a.c.1 a.d a.e")
		counted(t, l, 3, 0, 0)
		testwait.Until(t, "the old streams to go", func() bool {
			return !slices.ContainsFunc(edge.engine.Streams(), func(s *engine.Stream) bool { return s.State().Msgs > 0 })
		})
	})
}

// An edge has created a stream for an export's subjects. A client then creates its own stream for
// those subjects, or adds them to one, while others keep publishing. The hub gets each message
// once, and each publisher's messages in order.
func TestClientTakesCapturedSubjects(t *testing.T) {
	for name, before := range map[string][]string{"create": nil, "update": {"other"}} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			cfg := jetstream.StreamConfig{Name: "POS", Subjects: before, Retention: jetstream.InterestPolicy}
			if before != nil {
				_, err := js.CreateStream(t.Context(), cfg)
				must(t, err)
			}
			l := configured(t, edge, h, timing, transfer.Export{Subjects: []string{"pos.>"}, To: "PLANT", ExportSettings: keepsNothing})
			send(t, js, "pos.first")
			taking, taken := make(chan struct{}), make(chan struct{})
			var sent [3]int
			var publishers sync.WaitGroup
			for i := range sent {
				nc := connect(t, edge).Conn()
				publishers.Go(func() {
					for after := 0; after < 20 && sent[i] < 100_000; sent[i]++ { // these are core NATS publishes, which are never retried
						if err := errors.Join(nc.Publish(fmt.Sprint("pos.", i), []byte(strconv.Itoa(sent[i]))), nc.FlushTimeout(testwait.Patience)); err != nil {
							t.Error(err)
							return
						}
						select {
						case <-taken:
							after++
						default:
						}
						// The simulated clock stands still while a publisher runs. So the
						// publishers pause until the client's stream begins to take over the
						// subjects, and then race with that takeover.
						select {
						case <-taking:
						case <-time.After(time.Millisecond):
						}
					}
				})
			}
			testwait.Until(t, "publishers to run", func() bool { return last(h, "PLANT") > 10 })
			cfg.Subjects = append(before, "pos.>")
			close(taking)
			_, err := js.CreateOrUpdateStream(t.Context(), cfg)
			close(taken)
			publishers.Wait()
			must(t, err)
			if ack, err := js.Publish(t.Context(), "pos.last", nil); err != nil || ack.Stream != "POS" {
				t.Fatalf("%+v, %v", ack, err)
			}
			testwait.Until(t, "the last message", func() bool { return strings.HasSuffix(subjectsOf(h.node, "PLANT"), "pos.last") })
			var got [3]int
			plant, _ := h.engine.Stream("PLANT")
			must(t, plant.Range(2, func(m storage.Message) bool {
				i, err := strconv.Atoi(m.Subject[len("pos."):])
				if err == nil && string(m.Data) == strconv.Itoa(got[i]) {
					got[i]++
				} else if err == nil {
					t.Errorf("publisher %d: message %s after %d others", i, m.Data, got[i])
				}
				return !t.Failed()
			}))
			if got != sent {
				t.Errorf("the hub has %v of %v", got, sent)
			}
			counted(t, l, plant.State().Msgs, 0, 0)
			testwait.Until(t, "the captured messages to go", func() bool {
				st, ok := edge.engine.Stream("EXPORT_PLANT")
				return !ok || st.State().Msgs == 0
			})
		})
	}
}

// A stream stores a subject at every moment while the subject moves from one export to another.
func TestMovingSubjectsStayCaptured(t *testing.T) {
	by := func(to string, subjects ...string) export.SubjectExport {
		return export.SubjectExport{Subjects: subjects, To: to}
	}
	for name, steps := range map[string][2][]export.SubjectExport{
		"to a new export": {{by("A", "x.a", "x.b")}, {by("A", "x.a"), by("B", "x.b")}},
		"to another":      {{by("A", "x.a", "x.b"), by("B", "y")}, {by("A", "x.a"), by("B", "y", "x.b")}},
		"crosswise":       {{by("A", "x.a"), by("B", "x.b")}, {by("A", "x.b"), by("B", "x.a")}},
		"in two":          {{by("A", "x.>")}, {by("B", "x.b"), by("A", "x.a")}},
		"to two heirs":    {{by("A", "x.>")}, {by("B", "x.a"), by("C", "x.b")}},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, _, js, _ := pair(t, nil)
			settle := func(choices []export.SubjectExport) {
				export.Settle(edge.engine, choices, func(_, _, _ string) bool { return false }, slog.New(slog.DiscardHandler))
			}
			settle(steps[0])
			var settling sync.WaitGroup
			var settled atomic.Bool
			settling.Go(func() {
				settle(steps[1])
				settled.Store(true)
			})
			var sent uint64
			for nc := js.Conn(); !settled.Load() && sent < 5000; sent += 2 { // core NATS publishes, which are never retried
				must(t, errors.Join(nc.Publish("x.a", nil), nc.Publish("x.b", nil), nc.FlushTimeout(testwait.Patience)))
			}
			settling.Wait()
			send(t, js, "x.a x.b")
			var stored uint64
			for _, s := range edge.engine.Streams() {
				stored += s.State().Msgs
			}
			if stored != sent+2 {
				t.Errorf("the edge has stored %d of %d messages", stored, sent+2)
			}
		})
	}
}

// The stream that the edge has created for an export (its capture stream) stays unchanged if a
// client's new stream covers only part of one of its subjects, or is refused for another reason.
func TestRefusedStreamLeavesCapture(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, _, js, _ := pair(t, nil)
		edge.engine.SetLimits(0, 1<<20)
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}})
		must(t, err)
		export.Settle(edge.engine, []export.SubjectExport{{Subjects: []string{"pos.>"}, To: "PLANT"}}, func(_, _, _ string) bool { return false }, slog.New(slog.DiscardHandler))
		for says, cfg := range map[string]jetstream.StreamConfig{
			`captures "pos.>" for the hub`: {Subjects: []string{"pos.1"}},
			"without a transform":          {Subjects: []string{"pos.>"}, SubjectTransform: &jetstream.SubjectTransformConfig{Source: "pos.>", Destination: "p.>"}},
			"subjects overlap":             {Subjects: []string{"pos.>", "other"}},
			"insufficient storage":         {Subjects: []string{"pos.>"}, MaxBytes: 2 << 20},
		} {
			cfg.Name = "POS"
			if _, err := js.CreateStream(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("%v, want %q", err, says)
			}
			if ack, err := js.Publish(t.Context(), "pos.1", nil); err != nil || ack.Stream != "EXPORT_PLANT" {
				t.Errorf("after %q: %+v, %v", says, ack, err)
			}
		}
	})
}

// No update of a stream hides messages from the export that reads it.
func TestUpdatesKeepSubjectsExported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		l := configured(t, edge, h, timing, transfer.Export{Subjects: []string{"pos.>"}, To: "PLANT"})
		all := []string{"pos.>"}
		update := func(cfg jetstream.StreamConfig, refusal string) {
			t.Helper()
			if _, err := js.CreateOrUpdateStream(t.Context(), cfg); (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
				t.Fatalf("%+v: %v, want %q", cfg, err, refusal)
			}
		}
		marked := func(n *engine.Engine, name, key, want string) {
			t.Helper()
			if s, ok := n.Stream(name); !ok || s.Config().Metadata[key] != want {
				t.Fatalf("%s is gone, or its %s is not %q", name, key, want)
			}
		}
		update(jetstream.StreamConfig{Name: "EXPORT_PLANT", Subjects: []string{"pos.1"}}, "keep its subjects")
		update(jetstream.StreamConfig{Name: "EXPORT_PLANT", Subjects: all, MaxMsgs: 5}, "")
		marked(edge.engine, "EXPORT_PLANT", engine.MetaExport, "PLANT")
		send(t, js, "pos.1")

		for range 2 { // a creation, then an update
			update(jetstream.StreamConfig{Name: "POS", Subjects: all, Metadata: map[string]string{engine.MetaExport: "PLANT"}}, "")
			marked(edge.engine, "POS", engine.MetaExport, "")
		}
		update(jetstream.StreamConfig{Name: "POS", Subjects: []string{"pos.1"}}, "take all of that subject")
		update(jetstream.StreamConfig{Name: "POS", Subjects: all, SubjectTransform: &jetstream.SubjectTransformConfig{Source: "pos.>", Destination: "v2.>"}}, "without a transform")
		send(t, js, "pos.2")
		counted(t, l, 2, 0, 0)

		update(jetstream.StreamConfig{Name: "POS", Subjects: []string{"other"}}, "")
		send(t, js, "pos.3")
		arrive(t, h, "PLANT", "pos.1 pos.2 pos.3")

		_, err := connect(t, h.node).UpdateStream(t.Context(), jetstream.StreamConfig{Name: "PLANT", MaxMsgs: 100})
		must(t, err)
		marked(h.engine, "PLANT", engine.MetaIngest, "true")
	})
}

// Two exports of a client's stream are merged into one. An export cannot go back in such a stream,
// so the other export's waiting messages that lie before the merged export's position count as
// lost.
func TestMergeBehindThePositionIsCounted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a", "b"}})
		must(t, err)
		l := configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a"}, To: "PLANT"}, transfer.Export{Subjects: []string{"b"}, To: "DENIED"})
		send(t, js, "b b a")
		counted(t, l, 1, 2, 0)
		must(t, l.Close())
		send(t, js, "b")
		l = configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a", "b"}, To: "PLANT"})
		counted(t, l, 2, 0, 2)
	})
}

// A client's stream has replaced the stream that the edge had created for an export. If the hub
// then loses its stream, the edge resends the messages of both its former stream and the client's
// stream.
func TestFormerCaptureRefillsTheHub(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		l := configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a.*"}, To: "PLANT", Keep: "1h"})
		send(t, js, "a.1 a.2")
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a.*"}})
		must(t, err)
		send(t, js, "a.3")
		counted(t, l, 3, 0, 0)
		addr := h.link.Addr().String()
		outage(t, h, l)
		empty := t.TempDir()
		for _, name := range []string{"hub.crt", "hub.key"} {
			must(t, os.Rename(filepath.Join(h.dir, name), filepath.Join(empty, name)))
		}
		h = startHub(t, empty, addr, nil)
		arrive(t, h, "PLANT", "a.1 a.2 a.3")
		testwait.Until(t, "the loss to be made good", func() bool { x := l.Status().Exports[0].Ledger; return x.Stored == 3 && x.Lost.Total().Msgs == 0 })
	})
}

// An export that is split in two sends each message of a client's stream once, and loses none.
func TestSplitSendsOnlyTheBacklog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		lazy := timing
		lazy.RetryMin = time.Hour // delays the moment at which the edge tells its own stream what the hub has acknowledged
		edge, h, js, _ := pair(t, nil)
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a.*", "b.*"}})
		must(t, err)
		l := configured(t, edge, h, lazy, transfer.Export{Subjects: []string{"a.*", "b.*"}, To: "PLANT_A"})
		send(t, js, "a.1 b.1")
		testwait.Until(t, "acknowledged", through(l, 2))
		send(t, js, "b.2")
		testwait.Until(t, "acknowledged", through(l, 3))
		must(t, l.Close())
		send(t, js, "a.3 b.3")
		l = configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a.*"}, To: "PLANT_A"}, transfer.Export{Subjects: []string{"b.*"}, To: "PLANT_B"})
		arrive(t, h, "PLANT_A", "a.1 b.1 b.2 a.3")
		arrive(t, h, "PLANT_B", "b.3")
		counted(t, l, 5, 0, 0)
	})
}

// An edge of an older version keeps no message counts, and is slow to remove the messages that the
// hub has acknowledged from an export's stream. If they are removed only after the edge is
// upgraded, they must not count as lost.
func TestReleaseAfterUpgradeIsNoLoss(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		x := transfer.Export{Subjects: []string{"a.*"}, To: "PLANT", Keep: "1h"}
		l := configured(t, edge, h, timing, x)
		send(t, js, "a.1 a.2 a.3")
		testwait.Until(t, "acknowledged", through(l, 3))
		outage(t, h, l)
		must(t, l.Close())
		send(t, js, "a.4")

		x.Keep = plan.NoKeep
		c, _ := x.BySubject()
		late := c.Hold(&export.Location{})
		late.Through = 1
		capture, _ := edge.engine.Stream("EXPORT_PLANT")
		must(t, capture.Hold(&late))
		must(t, edge.engine.Meta().Put("export", metadb.KV{Key: "ledgers"}, metadb.KV{Key: "ledger/>PLANT"}))
		l = configured(t, edge, h, timing, x)
		testwait.Until(t, "the export's state", through(l, 3))
		must(t, l.Close()) // closing the link tells the edge's stream what the hub has acknowledged
		testwait.Until(t, "the delivered messages to go", func() bool { return capture.State().Msgs == 1 })
		if got := l.Status().Exports[0].Ledger; got.Waiting != 1 || got.Lost.Total() != (fleet.Count{}) {
			t.Errorf("%+v, want one waiting message and no loss", got)
		}
	})
}

// A subject moves from one export of an interest stream to another. Its waiting messages still
// reach the hub.
func TestMovedSubjectKeepsItsBacklog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a", "b", "c"}, Retention: jetstream.InterestPolicy})
		must(t, err)
		by := func(to string, subjects ...string) transfer.Export {
			return transfer.Export{Subjects: subjects, To: to}
		}
		must(t, configured(t, edge, h, timing, by("PLANT_A", "a", "b"), by("PLANT_B", "c")).Close())
		send(t, js, "a b c")
		l := configured(t, edge, h, timing, by("PLANT_A", "a"), by("PLANT_B", "b", "c"))
		counted(t, l, 3, 0, 0)
		arrive(t, h, "PLANT_B", "b c")
	})
}

// An export with few messages has a position far behind the end of a busy stream. Merging it with
// another export, into a stream with a new name at the hub, resends no message.
func TestMergeWithAQuietExport(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OWN", Subjects: []string{"a", "b"}})
		must(t, err)
		l := configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a"}, To: "PLANT_A"}, transfer.Export{Subjects: []string{"b"}, To: "PLANT_B"})
		send(t, js, "a")
		counted(t, l, 1, 0, 0)
		send(t, js, "b b")
		counted(t, l, 3, 0, 0)
		must(t, l.Close())
		send(t, js, "a b")
		l = configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a", "b"}, To: "PLANT_C"})
		arrive(t, h, "PLANT_C", "a b")
		counted(t, l, 2, 0, 0)
	})
}
