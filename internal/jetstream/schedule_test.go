package jetstream

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
)

func scheduleMsg(on, pattern string) *nats.Msg {
	return &nats.Msg{Subject: on, Header: nats.Header{"Nats-Schedule": {pattern}, "Nats-Schedule-Target": {"s.out"}}}
}

// Schedules fire on time and once across restarts, and do not fire in a mirror that is promoted.
func TestSchedulesAcrossRestarts(t *testing.T) {
	for name, storage := range map[string]jetstream.StorageType{"file": jetstream.FileStorage, "memory": jetstream.MemoryStorage} {
		runInBubble(t, name, func(t *testing.T) {
			dir, ctx := t.TempDir(), t.Context()
			n := startInProcess(t, dir)
			_, js := n.connect()
			expect := func(after time.Duration, stream string, last uint64) {
				t.Helper()
				time.Sleep(after)
				synctest.Wait()
				if got := must2(n.e.Stream(stream)).State().Last; got != last {
					t.Fatalf("%s ends at %d, want %d", stream, got, last)
				}
			}
			must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Storage: storage, AllowMsgSchedules: true}))
			must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "M", Mirror: &jetstream.StreamSource{Name: "S"}}))
			lost := scheduleMsg("s.c", "@daily")
			lost.Header.Set("Nats-Schedule-Time-Zone", "Mars/Olympus")
			var refused *jetstream.APIError
			if _, err := js.PublishMsg(ctx, lost); !errors.As(err, &refused) || refused.ErrorCode != 10223 {
				t.Fatalf("an unknown zone: %v", err)
			}
			must(js.PublishMsg(ctx, scheduleMsg("s.a", "@every 10s")))
			must(js.PublishMsg(ctx, scheduleMsg("s.b", "@at "+time.Now().Add(15*time.Second).Format(time.RFC3339))))
			expect(9*time.Second, "S", 2)
			expect(2*time.Second, "M", 3)
			must(js.UpdateStream(ctx, jetstream.StreamConfig{Name: "M", Subjects: []string{"m"}, AllowMsgSchedules: true}))
			for i := range uint64(3) {
				if storage == jetstream.FileStorage {
					n.end(i == 1)
					n = startInProcess(t, dir)
				}
				expect(10*time.Second, "S", 5+i)
			}
			expect(0, "M", 3)
		})
	}
}

// A mirror and a hub's stream copy a schedule, and get allow_msg_schedules afterwards. However the
// timetable is rebuilt, only the schedule that a client has published there fires.
func TestCopiedSchedulesNeverFire(t *testing.T) {
	for _, name := range []string{"MIRROR", "HUB"} {
		runInBubble(t, name, func(t *testing.T) {
			dir, ctx := t.TempDir(), t.Context()
			r := newBackupRig(t, dir)
			const pattern = "@every 1h"
			if name == "HUB" {
				exportSchedule(t, must(r.e.EnsureStream(api.StreamConfig{Name: name, Metadata: map[string]string{MetaIngest: "true"}})), pattern)
				r.e.Kick()
			} else {
				must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowMsgSchedules: true}))
				must(r.js.PublishMsg(ctx, scheduleMsg("s.copied", pattern)))
				must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Mirror: &jetstream.StreamSource{Name: "S"}}))
				time.Sleep(time.Second)
				must(0, r.js.DeleteStream(ctx, "S"))
			}
			synctest.Wait()
			before := must(transfertest.Take(r.nc, name, nil))
			must(r.js.UpdateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{"s.*"}, AllowMsgSchedules: true}))
			must(r.js.PublishMsg(ctx, scheduleMsg("s.own", pattern)))
			after := must(transfertest.Take(r.nc, name, nil))

			// expect checks which schedules the leader would fire in two hours.
			expect := func(when, want string) {
				t.Helper()
				s := must2(r.e.Stream(name))
				s.replica.Lock()
				var due []uint64
				for _, f := range s.replica.Machine.Schedules().Firings(time.Now().Add(2*time.Hour).UnixNano(), 1<<62, nil) {
					due = append(due, f.Schedule)
				}
				s.replica.Unlock()
				if got := fmt.Sprint(due); got != want || r.messages(name)[0].Subject != "s.copied" {
					t.Errorf("%s: the schedules %s are due, want %s; the first message is on %s", when, got, want, r.messages(name)[0].Subject)
				}
			}
			r.crash()
			r = newBackupRig(t, dir)
			expect("after a crash", "[2]")

			must(0, r.e.Checkpoint())
			path := r.e.dir.StoreFile(must2(r.e.Stream(name)).replica.Group)
			r.end(true)
			file := must(os.ReadFile(path))
			for _, key := range []string{stream.PrefixSchedule, stream.PrefixOrigin} {
				file = bytes.ReplaceAll(file, []byte(key), []byte(key[:len(key)-1]+"!"))
			}
			must(0, os.WriteFile(path, file, 0o600))
			if r = newBackupRig(t, dir); r.e.Damage().Repairs != 1 {
				t.Errorf("no repair: %+v", r.e.Damage())
			}
			expect("after a repair", "[2]")

			restore := func(b *transfertest.Backup) {
				must(0, r.js.DeleteStream(ctx, name))
				must(b.Restore(r.nc))
			}
			restore(after)
			restore(must(transfertest.Take(r.nc, name, nil)))
			expect("after two restores", "[2]")
			before.Config = after.Config
			restore(before)
			must(r.js.PublishMsg(ctx, scheduleMsg("s.own", pattern)))
			expect("after a restore that allows schedules", "[2]")
		})
	}
}

// exportSchedule proposes a schedule on "s.copied" as an edge's first message.
func exportSchedule(t *testing.T, s *Stream, pattern string) {
	uid, header := [16]byte{7}, wire.AppendHeader(nil, "Nats-Schedule", pattern, "Nats-Schedule-Target", "s.out")
	s.Ingest(&command.Ingest{
		Edge: "EDGE", UID: uid, Incarnation: 1, Base: 1, First: 1, Through: 1, PrevChain: exportdata.Seed(uid, 1, 1),
		Msgs: []command.IngestMsg{{Seq: 1, Time: time.Now().UnixNano(), Subject: "s.copied", Header: header}},
	}, func(_ command.Position, err error) {
		if err != nil {
			t.Error(err)
		}
	})
}

// A copied schedule fires under no leader, whether its replica was restarted or came from a snapshot.
func TestReplicatedCopiedSchedule(t *testing.T) {
	runInBubble(t, "file", func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, c := g.found()
		exportSchedule(t, a.r.Stream(), "@every 1s")
		g.expectEqual(1)
		reconfigure(t, a.r.Stream(), func(c *api.StreamConfig) { c.AllowMsgSchedules, c.AllowRollup = true, true })
		b.restart(false)
		c.join()
		for _, p := range []*peer{b, c} {
			g.elect(p)
			time.Sleep(2 * time.Second)
			g.expectEqual(1)
		}
	})
}

// An MQTT publisher learns of an unknown time zone through its receipt.
func TestReceiptRefusesUnknownZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		s := p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowMsgSchedules: true})
		for zone, want := range map[string][]string{"Mars/Olympus": {"LINE/S rejected"}, "UTC": nil} {
			done := make(chan []broker.Lack, 1)
			header := wire.AppendHeader(nil, "Nats-Schedule", "@daily", "Nats-Schedule-Target", "s.out", "Nats-Schedule-Time-Zone", zone)
			p.account("LINE").PublishCheckedWithConfirmation(&wire.Event{Subject: []byte("s.a"), Header: header}, &broker.Confirmation{Done: func(l []broker.Lack) { done <- l }})
			p.lack(<-done, want...)
		}
		if last := s.State().Last; last != 1 {
			t.Errorf("%d schedules were stored, want 1", last)
		}
	})
}

// An interval continues under leaders whose wall clocks disagree.
func TestReplicatedSchedule(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind, AllowMsgSchedules: true}, 0, time.Hour, -time.Hour)
		a, b, c := g.found()
		a.check(a.nc.PublishMsg(scheduleMsg("s.a", "@every 10s")))
		time.Sleep(11 * time.Second)
		g.expectEqual(2)
		b.restart(false)
		c.join()
		for i, p := range []*peer{b, c, a} {
			g.elect(p)
			g.expectEqual(uint64(2 + i))
			time.Sleep(11 * time.Second)
		}
		g.expectEqual(5)
	})
}

// Only the schedule that a publisher could have stored fires, also after the next backup.
func TestRestoredSchedulesStayInTheirStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var data bytes.Buffer
		w := must(natsformat.NewSnapshotWriter(&data, natsformat.State{}, nil))
		for i, h := range [][2]string{{"s.out", ""}, {"other", ""}, {"$JS.API.STREAM.DELETE.T", ""}, {"a b", ""}, {"s.all", "all"}} {
			header := wire.AppendHeader(nil, "Nats-Schedule", "@every 10s", "Nats-Schedule-Target", h[0], "Nats-Schedule-Rollup", h[1])
			must(0, w.Write(&natsformat.Message{Sequence: uint64(i + 1), Time: time.Now().UnixNano(), Subject: fmt.Sprint("s.", i), Header: header}))
		}
		must(0, w.Close())
		b := &transfertest.Backup{Config: api.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowMsgSchedules: true}, Data: data.Bytes()}
		for round := range 2 {
			r := newBackupRig(t, t.TempDir())
			must(b.Restore(r.nc))
			time.Sleep(11 * time.Second)
			if got := r.messages("S"); len(got) != 6+round || got[5+round].Subject != "s.out" {
				t.Fatalf("round %d: the stream has %+v", round, got)
			}
			b = must(transfertest.Take(r.nc, "S", nil))
		}
	})
}
