package jetstream

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/chunked"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
)

// The copies stay connected while their origin is replaced by its backup, and gets new messages.
func TestRestore_CopiesNoticeReusedSequences(t *testing.T) {
	for _, lost := range []int{0, 2} {
		runInBubble(t, fmt.Sprint(lost, " lost"), func(t *testing.T) {
			ctx, r := t.Context(), newBackupRig(t, t.TempDir())
			r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
			must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "MIRROR", Mirror: &jetstream.StreamSource{Name: "S"}}))
			must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "SOURCE", Sources: []*jetstream.StreamSource{{Name: "S"}}}))
			b, before := must(transfertest.Take(r.nc, "S", nil)), must2(r.e.Stream("S"))
			for range lost {
				must(r.js.Publish(ctx, "S.lost", nil))
			}
			time.Sleep(time.Second)
			must(0, r.js.DeleteStream(ctx, "S"))
			time.Sleep(time.Second)
			must(b.Restore(r.nc))
			for range 4 {
				must(r.js.Publish(ctx, "S.new", nil))
			}
			time.Sleep(5 * time.Second)
			if after := must2(r.e.Stream("S")); after.UID() == before.UID() || after.Identity() != before.Identity() || len(must(after.Epochs())) != 2 {
				t.Errorf("the stream has the identity %s and the epochs %v", after.Identity(), must(after.Epochs()))
			}
			if n := len(r.messages("SOURCE")); n != 7+lost {
				t.Errorf("the source has %d messages, want %d", n, 7+lost)
			}
			mirror := must2(r.e.Stream("MIRROR"))
			if stop, n := mirror.Copies()[0].Position.Stop, mirror.State().Msgs; lost == 0 && n != 7 || lost > 0 && (stop != command.StopRestored || n != 5) {
				t.Errorf("the mirror has %d messages, and the reason %d to stop", n, stop)
			}
		})
	}
}

func TestRestore_IdentityForEachRequester(t *testing.T) {
	restored := &command.Lineage{Identity: "first", Restores: []command.Restore{{Identity: "first", Last: 5}}}
	imported := &command.Lineage{Identity: "first"}
	for _, c := range []struct {
		lineage *command.Lineage
		petiole bool
		expects string
		through uint64
		want    string // "" for a refusal
	}{
		{imported, false, "first", 9, "first"},
		{imported, true, "other", 0, ""},
		{restored, true, "", 0, "first"},
		{restored, true, "first", 9, "first"},
		{restored, true, "own", 9, "own"},
		{restored, false, "", 0, "own"},
		{restored, false, "first", 5, "own"},
		{restored, false, "first", 6, ""},
		{restored, false, "first", math.MaxUint64, ""},
		{restored, false, "own", 9, "own"},
	} {
		header := wire.AppendHeader(nil, api.HeaderStreamIdentity, c.expects)
		if c.petiole {
			header = wire.WithHeader(nil, header, api.HeaderNewestCopied, "0 0")
		}
		if got, err := requests.Identify(header, c.lineage, "own", c.through); (err != nil) != (c.want == "") || err == nil && got != c.want {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}

// The origin is reached through this server's own domain, as if it were elsewhere.
func TestRestore_ConsumersAtTheOrigin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		start := func() *backupRig {
			r := &backupRig{node: startNodeOn(t, t.TempDir(), broker.Options{NoListen: true, Domain: "here"}, func(o *Options) { o.Server.Domain = "here" })}
			r.nc, r.js = r.connect()
			return r
		}
		ctx, r := t.Context(), start()
		r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.InterestPolicy}, 0, 0)
		cfg := jetstream.StreamConfig{Name: "COPY", Sources: []*jetstream.StreamSource{{Name: "S", External: &jetstream.ExternalStream{APIPrefix: "$JS.here.API"}}}}
		must(r.js.CreateStream(ctx, cfg))
		expect := func(consumers int, messages map[string]int) {
			t.Helper()
			time.Sleep(5 * time.Second)
			must(r.js.Publish(ctx, "S.x", nil))
			time.Sleep(5 * time.Second)
			if st := must(r.js.Stream(ctx, "S")).CachedInfo().State; st.Consumers != consumers || st.Msgs != 0 {
				t.Errorf("the origin has %+v, want %d consumers and no message", st, consumers)
			}
			for name, want := range messages {
				if n := len(r.messages(name)); n != want {
					t.Errorf("%s has %d messages, want %d", name, n, want)
				}
			}
		}
		expect(1, map[string]int{"COPY": 1})
		b := must(transfertest.Take(r.nc, "COPY", nil))
		twin := *b
		twin.Config.Name = "TWIN"
		must(twin.Restore(r.nc))
		expect(2, map[string]int{"COPY": 2, "TWIN": 2})

		// All three move. The origin keeps a message for the former consumers meanwhile.
		var backups []*transfertest.Backup
		for _, name := range []string{"S", "COPY", "TWIN"} {
			backups = append(backups, must(transfertest.Take(r.nc, name, nil)))
		}
		r = start()
		for i, b := range backups {
			must(b.Restore(r.nc))
			if i == 0 {
				must(r.js.Publish(ctx, "S.x", nil))
			}
		}
		expect(2, map[string]int{"COPY": 4, "TWIN": 4})
	})
}

// A work queue keeps a finished job until its export has sent it.
func TestRestore_FinishedJobsStayFinished(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		s := r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.WorkQueuePolicy}, 3, 1)
		must(0, must2(r.e.Stream("S")).Hold(&command.Hold{To: "HUB"}))
		must(0, must(must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "FIRST"})).Next()).DoubleAck(ctx))
		must(0, s.DeleteConsumer(ctx, "FIRST"))
		to := newBackupRig(t, t.TempDir())
		st := must(must(transfertest.Take(r.nc, "S", nil)).Restore(to.nc)).State
		c := must(to.js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "SECOND"}))
		if m := must(must(c.Next()).Metadata()); st.Msgs != 3 || m.Sequence.Stream != 2 || m.NumPending != 1 {
			t.Errorf("the stream has %+v, and delivers %+v", st, m)
		}
	})
}

// The message that a worker has got before the restore is gone, and another has its sequence.
func TestRestore_LateAckSparesTheNewMessage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		s := r.fill(jetstream.StreamConfig{Name: "S"}, 1, 1)
		c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		saved := must(c.Next())
		b := must(transfertest.Take(r.nc, "S", nil))
		must(r.js.Publish(ctx, "S.old", nil))
		old := must(c.Next())
		time.Sleep(time.Second)
		must(0, r.js.DeleteStream(ctx, "S"))
		must(b.Restore(r.nc))
		must(r.js.Publish(ctx, "S.new", nil))
		current := must(c.Next())
		for i, m := range []jetstream.Msg{old, saved, current} {
			must(0, m.Ack())
			if n := must(c.Info(ctx)).NumAckPending; n != 2-i {
				t.Fatalf("%d messages are pending after the acknowledgement of %s, want %d", n, m.Subject(), 2-i)
			}
		}
	})
}

func TestRestore_ConsumerWithoutPositionStartsAsOfItsCreation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		s, created := r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1), time.Now()
		time.Sleep(time.Second)
		for _, subject := range []string{"S.0", "S.0"} {
			must(r.js.Publish(t.Context(), subject, nil))
		}
		must(0, s.DeleteMsg(t.Context(), 2))
		to := must2(r.e.Stream("S")).replica
		for policy, want := range map[api.DeliverPolicy]uint64{api.DeliverAll: 1, api.DeliverLast: 3, api.DeliverNew: 4, api.DeliverLastPerSubject: 1} {
			cfg := &api.ConsumerConfig{Name: fmt.Sprint("C", int(policy)), DeliverPolicy: policy, FilterSubject: "S.*", MaxDeliver: -1, MaxWaiting: 1}
			cfg.Durable = cfg.Name
			job := r.e.frontend.stager.restorer.Begin(nil, to.Config(), &staging{hidden: must2(r.e.Stream("S"))})
			must(0, errors.Join(job.LoadConsumer(cfg, &natsformat.Consumer{Created: created}), r.e.order.Commit()))
			if m := must(must(must(s.Consumer(t.Context(), cfg.Name)).Next()).Metadata()); m.Sequence.Stream != want {
				t.Errorf("policy %v starts at %d, want %d", policy, m.Sequence.Stream, want)
			}

			// Without a time, any message may be later than the consumer.
			cfg.Name += "-undated"
			cfg.Durable = cfg.Name
			must(0, errors.Join(job.LoadConsumer(cfg, &natsformat.Consumer{}), r.e.order.Commit()))
			c := must(s.Consumer(t.Context(), cfg.Name))
			for _, want := range []uint64{1, 3, 4, 5} {
				if m := must(must(c.Next()).Metadata()); m.Sequence.Stream != want {
					t.Fatalf("without a time, policy %v delivers %d, want %d", policy, m.Sequence.Stream, want)
				}
			}
		}
	})
}

func TestRestore_GuessesPositionsFromHeaders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		sources := []*api.StreamSource{
			{Name: "A", SubjectTransforms: []api.SubjectTransform{{Source: "a", Destination: "x"}, {Source: "b", Destination: "y"}}},
			{Name: "B", SubjectTransforms: []api.SubjectTransform{{Source: "b.*", Destination: "z.{{ wildcard(1) }}"}}},
			{Name: "C"},
		}
		var data strings.Builder
		w := must(natsformat.NewSnapshotWriter(&data, natsformat.State{}, nil))
		for i, value := range []string{"A 7 a\fb x\fy a ID", "B 8 b.* z.{{ wildcard(1) }} b.1", "C 9", "A 99 a\fb x\fyy a"} {
			must(0, w.Write(&natsformat.Message{Sequence: uint64(i + 1), Subject: "x", Header: wire.AppendHeader(nil, "Nats-Stream-Source", value)}))
		}
		must(0, w.Close())
		must((&transfertest.Backup{Config: api.StreamConfig{Name: "S", Sources: sources}, Data: []byte(data.String())}).Restore(r.nc))
		for i, src := range sources {
			if p := must2(r.e.Stream("S")).CopyPosition(src); p.Through != uint64(7+i) || p.Origin != "" {
				t.Errorf("%s is at %+v", src.Name, p)
			}
		}
	})
}

func TestRestore_LargeMessagesTakeTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		backup := func(name string, size int) *transfertest.Backup {
			var data strings.Builder
			w := must(natsformat.NewSnapshotWriter(&data, natsformat.State{}, nil))
			must(0, errors.Join(w.Write(&natsformat.Message{Sequence: 1, Subject: "a", Data: make([]byte, size)}), w.Close()))
			return &transfertest.Backup{Config: api.StreamConfig{Name: name}, Data: []byte(data.String())}
		}
		budget, large := r.e.frontend.stager.restorer.Budget, backup("LARGE", natsformat.MediumMessage)
		budget.Long <- struct{}{} // another restore has the turn
		_, err := (&transfertest.Backup{Config: large.Config, Data: large.Data[:len(large.Data)-1]}).Restore(r.nc)
		expectRefusal(t, err, api.ErrStreamRestore)
		r.expectNoTrace()

		done := make(chan *api.StreamInfo, 1)
		go func() { done <- must(large.Restore(r.nc)) }()
		must(backup("MEDIUM", 2<<20).Restore(r.nc))
		if synctest.Wait(); len(done) > 0 {
			t.Error("a large message has not waited for its turn")
		}
		<-budget.Long
		if st := (<-done).State; st.Bytes < natsformat.MediumMessage {
			t.Errorf("restored %+v", st)
		}

		synctest.Wait()
		for range cap(budget.Running) { // no earlier restore has kept its place
			budget.Running <- struct{}{}
		}
		if _, err := backup("MORE", 1).Restore(r.nc); err == nil || !strings.Contains(err.Error(), "already runs") {
			t.Errorf("a restore beyond the server's limit got %v", err)
		}
		time.Sleep(chunked.Patience)
		if n := budget.Queued.Load(); n != 0 || len(budget.Short)+len(budget.Long) > 0 {
			t.Errorf("%d bytes or a turn remain", n)
		}
	})
}

// The origin moves between branches of its history. Its limit removes the messages that would show that.
func TestRestore_CopiesNoticeAnotherBranch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"*"}, MaxMsgsPerSubject: 1}))
		publish := func(subjects ...string) {
			for _, s := range subjects {
				must(r.js.Publish(ctx, s, nil))
			}
			time.Sleep(5 * time.Second)
		}
		restore := func(b *transfertest.Backup) {
			must(0, r.js.DeleteStream(ctx, "S"))
			time.Sleep(time.Second)
			must(b.Restore(r.nc))
		}
		publish("base")
		monday := must(transfertest.Take(r.nc, "S", nil))
		publish("price", "n", "n")
		tuesday := must(transfertest.Take(r.nc, "S", nil))
		restore(monday)
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "MIRROR", Mirror: &jetstream.StreamSource{Name: "S"}}))
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "SOURCE", Sources: []*jetstream.StreamSource{{Name: "S"}}}))
		publish("wrong", "other")
		restore(tuesday)
		publish("new")
		restore(monday)
		publish("last")
		var got []string
		for seq := range must2(r.e.Stream("SOURCE")).State().Last {
			got = append(got, must(must(r.js.Stream(ctx, "SOURCE")).GetMsg(ctx, seq+1)).Subject)
		}
		if want := []string{"base", "wrong", "other", "price", "n", "new", "last"}; !slices.Equal(got, want) {
			t.Errorf("the source has %v, want %v", got, want)
		}
		if stop := must2(r.e.Stream("MIRROR")).Copies()[0].Position.Stop; stop != command.StopRestored {
			t.Errorf("the mirror has the reason %d to stop", stop)
		}
	})
}

func TestRestore_KeepsWhatARestartKeeps(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		cfg := r.fill(jetstream.StreamConfig{Name: "JOBS", Discard: jetstream.DiscardNew}, 5, 1).CachedInfo().Config
		cfg.MaxMsgs = 2
		must(r.js.UpdateStream(ctx, cfg))
		r.fill(jetstream.StreamConfig{Name: "KEYS", AllowMsgTTL: true, AllowRollup: true, SubjectDeleteMarkerTTL: time.Second}, 0, 0)
		must(r.js.Publish(ctx, "KEYS.a", nil, jetstream.WithMsgTTL(time.Minute)))
		jobs, keys := must(transfertest.Take(r.nc, "JOBS", nil)), must(transfertest.Take(r.nc, "KEYS", nil))
		time.Sleep(2 * time.Minute)
		to := newBackupRig(t, t.TempDir())
		if st := must(jobs.Restore(to.nc)).State; st.Msgs != 5 {
			t.Errorf("a stream above its limit has %+v", st)
		}
		must(keys.Restore(to.nc))
		time.Sleep(time.Second)
		if st := must2(to.e.Stream("KEYS")).State(); st.Last != 2 {
			t.Errorf("a key has expired without its marker: %+v", st)
		}
	})
}

func TestRestore_ExportsKnowTheFormerStreamOnlyByItsName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
		b, former := must(transfertest.Take(r.nc, "S", nil)), must2(r.e.Stream("S")).UID()
		must(0, r.js.DeleteStream(t.Context(), "S"))
		for name, want := range map[string][16]byte{"S": former, "TWIN": {}} {
			b.Config.Name, b.Config.Subjects = name, []string{name}
			must(b.Restore(r.nc))
			if got := must2(r.e.Stream(name)).Lineage().Restores; len(got) != 1 || got[0].UID != want || got[0].Last != 3 {
				t.Errorf("%s has the restores %+v", name, got)
			}
		}
	})
}
