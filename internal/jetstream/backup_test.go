package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/backup"
	"petiole/internal/jetstream/chunked"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
	"petiole/storage"
)

// backupRig is a server with a client, in a synctest bubble.
type backupRig struct {
	*node
	nc *nats.Conn
	js jetstream.JetStream
}

func newBackupRig(t *testing.T, dir string, tweak ...func(*Options)) *backupRig {
	r := &backupRig{node: startInProcess(t, dir, tweak...)}
	r.nc, r.js = r.connect()
	return r
}

// fill creates a stream with n messages of random data, each on a subject of its own.
func (r *backupRig) fill(cfg jetstream.StreamConfig, n, size int) jetstream.Stream {
	cfg.Subjects = []string{cfg.Name + ".*"}
	s, random := must(r.js.CreateStream(r.t.Context(), cfg)), rand.NewChaCha8([32]byte{})
	for i := range n {
		data := make([]byte, size)
		must(random.Read(data))
		must(r.js.Publish(r.t.Context(), fmt.Sprint(cfg.Name, ".", i), data))
	}
	return s
}

func (r *backupRig) messages(name string) (list []storage.Message) {
	must(0, must2(r.e.Stream(name)).Range(1, func(m storage.Message) bool { list = append(list, m); return true }))
	return list
}

// expectNoTrace checks that the server has no stream, no stream's directory and no usage.
func (r *backupRig) expectNoTrace() {
	r.t.Helper()
	synctest.Wait()
	dirs, _ := os.ReadDir(r.e.dir.Streams())
	if _, used := r.e.accounts.Quota.Bounds(false); r.e.streams.len() != 0 || len(dirs) != 0 || used != 0 {
		r.t.Errorf("%d streams, %d directories and %d bytes remain", r.e.streams.len(), len(dirs), used)
	}
}

func expectRefusal(t *testing.T, err error, want *api.Error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

func TestBackup_KeepsMessagesAndConsumers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, from := t.Context(), newBackupRig(t, t.TempDir())
		s := from.fill(jetstream.StreamConfig{Name: "S", AllowMsgTTL: true, Duplicates: time.Minute, MaxAge: time.Hour}, 6, 700)
		must(from.js.Publish(ctx, "S.ttl", nil, jetstream.WithMsgTTL(time.Minute), jetstream.WithMsgID("id")))
		must(from.js.Publish(ctx, "S.last", nil))
		for _, seq := range []uint64{1, 5, 8} {
			must(0, s.DeleteMsg(ctx, seq))
		}
		c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckWait: 50 * time.Second}))
		must(0, must(c.Next()).DoubleAck(ctx)) // 2
		must(0, must(c.Next()).Nak())          // 3
		must(c.Next())                         // 3 again
		must(0, must(c.Next()).DoubleAck(ctx)) // 4
		must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "NEW", DeliverPolicy: jetstream.DeliverNewPolicy}))
		events := must(from.nc.SubscribeSync("$JS.EVENT.ADVISORY.STREAM.*.S"))
		b, want, before := must(transfertest.Take(from.nc, "S", nil)), from.messages("S"), must(c.Info(ctx))
		for _, typ := range []string{api.SnapshotCreateType, api.SnapshotCompleteType} {
			if m := must(nextMsg(events, time.Second)); !strings.Contains(string(m.Data), typ) {
				t.Errorf("got the advisory %s, want %s", m.Data, typ)
			}
		}

		time.Sleep(40 * time.Second)
		to := newBackupRig(t, t.TempDir())
		if info := must(b.Restore(to.nc)); !reflect.DeepEqual(info.State, b.State) || !reflect.DeepEqual(info.Config, b.Config) {
			t.Errorf("restored %+v, want %+v", info, b)
		}
		to.crash()
		to = newBackupRig(t, to.dir)
		if got := to.messages("S"); !reflect.DeepEqual(got, want) {
			t.Errorf("restored %v, want %v", got, want)
		}
		_, err := b.Restore(to.nc)
		expectRefusal(t, err, api.ErrStreamNameExistRestoreFailed)
		c = must(to.js.Consumer(ctx, "S", "C"))
		positions := func(i *jetstream.ConsumerInfo) string {
			return fmt.Sprint(i.Delivered.Consumer, i.Delivered.Stream, i.AckFloor.Consumer, i.AckFloor.Stream, i.NumAckPending, i.NumRedelivered, i.NumPending)
		}
		if got := positions(c.CachedInfo()); got != positions(before) {
			t.Errorf("the consumer is at %s, want %s", got, positions(before))
		}
		if ack := must(to.js.Publish(ctx, "S.x", nil, jetstream.WithMsgID("id"))); !ack.Duplicate || ack.Sequence != 7 {
			t.Errorf("a repeat within the window got %+v", ack)
		}

		time.Sleep(22 * time.Second) // the ack wait, the TTL and the window have passed, counted from the original times
		if m := must(must(c.Next()).Metadata()); m.Sequence.Stream != 3 || m.NumDelivered != 3 {
			t.Errorf("got %+v, want the third delivery of message 3", m)
		}
		if ack := must(to.js.Publish(ctx, "S.x", nil, jetstream.WithMsgID("id"))); ack.Duplicate || ack.Sequence != 9 {
			t.Errorf("a repeat after the window got %+v", ack)
		}
		if m := must(must(must(to.js.Consumer(ctx, "S", "NEW")).Next()).Metadata()); m.Sequence.Stream != 9 {
			t.Errorf("the consumer of new messages got %+v", m)
		}
		if n := len(to.messages("S")); n != len(want) {
			t.Errorf("%d messages after the TTL, want %d", n, len(want))
		}
		time.Sleep(time.Hour - 50*time.Second)
		if n := len(to.messages("S")); n != 1 {
			t.Errorf("%d messages after max_age, want 1", n)
		}
	})
}

func TestBackup_CopiesContinue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "MIRROR", Mirror: &jetstream.StreamSource{Name: "S"}}))
		must(r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "SOURCE", Sources: []*jetstream.StreamSource{{Name: "S", FilterSubject: "S.*"}}}))
		time.Sleep(time.Second)
		to := newBackupRig(t, t.TempDir())
		for _, name := range []string{"MIRROR", "S", "SOURCE"} {
			must(must(transfertest.Take(r.nc, name, nil)).Restore(to.nc))
		}
		must(to.js.Publish(ctx, "S.new", nil))
		time.Sleep(5 * time.Second)
		for _, name := range []string{"MIRROR", "SOURCE"} {
			if got := to.messages(name); len(got) != 4 || got[3].Subject != "S.new" {
				t.Errorf("%s has %v", name, got)
			}
		}
	})
}

func TestBackup_SchedulesFireOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S", AllowMsgSchedules: true}, 0, 0)
		for i, in := range []time.Duration{time.Second, time.Minute} {
			must(r.js.PublishMsg(t.Context(), &nats.Msg{Subject: fmt.Sprint("S.", i), Header: nats.Header{
				"Nats-Schedule": {"@at " + time.Now().Add(in).Format(time.RFC3339)}, "Nats-Schedule-Target": {fmt.Sprint("S.fired", i)},
			}}))
		}
		time.Sleep(5 * time.Second)
		to := newBackupRig(t, t.TempDir())
		must(must(transfertest.Take(r.nc, "S", nil)).Restore(to.nc))
		time.Sleep(2 * time.Minute)
		if got := to.messages("S"); len(got) != 2 || got[0].Subject != "S.fired0" || got[1].Subject != "S.fired1" {
			t.Errorf("the stream has %v", got)
		}
	})
}

func TestBackup_KeepsInterestWithoutConsumers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
		b := must(transfertest.Take(r.nc, "S", nil))
		b.Config.Name, b.Config.Subjects, b.Config.Retention, b.Config.MaxMsgs = "T", []string{"T"}, api.InterestPolicy, 2
		if st := must(b.Restore(r.nc)).State; st.FirstSeq != 2 || st.Msgs != 2 {
			t.Errorf("restored %+v, want the last two messages", st)
		}
	})
}

// purgingWriter calls purge when the backup has written its first messages.
type purgingWriter struct {
	strings.Builder
	purge func()
}

func (w *purgingWriter) Write(b []byte) (int, error) {
	if w.Len() > 1<<10 && w.purge != nil {
		w.purge()
		w.purge = nil
	}
	return w.Builder.Write(b)
}

func TestBackup_KeyThatIsPurgedMeanwhileStaysPurged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const keys = 48
		r := newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S", AllowRollup: true}, keys, 100<<10)
		b := must(beginBackup(r.e.streams, must2(r.e.Stream("S")), &api.SnapshotRequest{}))
		w := &purgingWriter{purge: func() {
			for _, key := range []int{0, keys - 1} {
				must(r.js.PublishMsg(t.Context(), &nats.Msg{Subject: fmt.Sprint("S.", key), Header: nats.Header{"Nats-Rollup": {"sub"}}}))
			}
		}}
		must(0, b.Send(w))
		to := newBackupRig(t, t.TempDir())
		must((&transfertest.Backup{Config: must2(r.e.Stream("S")).Config(), Data: []byte(w.String())}).Restore(to.nc))
		if got := to.messages("S"); len(got) != keys || got[0].Seq != 2 || got[keys-1].Seq != keys+2 {
			t.Errorf("restored %d messages from %d on, want %d from 2 on", len(got), got[0].Seq, keys)
		}
	})
}

func TestBackup_WhileTheStreamChanges(t *testing.T) {
	const keys, size = 48, 100 << 10 // several batches, and more than the compressor holds
	start := func(t *testing.T) *backupRig {
		r := newBackupRig(t, t.TempDir())
		must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"S.*"}, MaxMsgsPerSubject: 1}))
		for i := range keys {
			must(r.js.Publish(t.Context(), fmt.Sprint("S.", i), make([]byte, size)))
		}
		return r
	}
	runInBubble(t, "a replaced key stays", func(t *testing.T) {
		r := start(t)
		b := must(beginBackup(r.e.streams, must2(r.e.Stream("S")), &api.SnapshotRequest{}))
		must(r.js.Publish(t.Context(), "S.7", []byte("new")))
		var data strings.Builder
		must(0, b.Send(&data))
		to := newBackupRig(t, t.TempDir())
		must((&transfertest.Backup{Config: must2(r.e.Stream("S")).Config(), Data: []byte(data.String())}).Restore(to.nc))
		if got := to.messages("S"); len(got) != keys || string(got[keys-1].Data) != "new" {
			t.Errorf("restored %d keys, want %d with the new value", len(got), keys)
		}
	})
	runInBubble(t, "a deletion fails the backup", func(t *testing.T) {
		r := start(t)
		b := must(beginBackup(r.e.streams, must2(r.e.Stream("S")), &api.SnapshotRequest{}))
		must(0, r.js.DeleteStream(t.Context(), "S"))
		if err := b.Send(new(strings.Builder)); !errors.Is(err, backup.ErrGone) {
			t.Errorf("got %v", err)
		}
	})
	runInBubble(t, "a silent client holds up nobody", func(t *testing.T) {
		r, chunks := newBackupRig(t, t.TempDir()), 0
		r.fill(jetstream.StreamConfig{Name: "S"}, 8, 1000)
		began := time.Now()
		_, err := transfertest.Take(r.nc, "S", func() bool {
			must(r.js.Publish(t.Context(), "S.x", nil))
			if chunks++; time.Since(began) >= chunked.Patience {
				t.Error("a publish has waited for the backup")
			}
			return false
		})
		if synctest.Wait(); fmt.Sprint(err) != "408 No Flow Response" || chunks != 2 || r.e.Tenant(r.srv.Account().Name()).Transfers.Load() != 0 {
			t.Errorf("got %v after %d chunks", err, chunks)
		}
	})
}

// The backup of a bucket continues beyond its first state, and the positions must follow it.
func TestBackup_PositionsMatchItsMessages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, uid := newBackupRig(t, t.TempDir()), [16]byte{7}
		r.fill(jetstream.StreamConfig{Name: "S", MaxMsgsPerSubject: 1}, 0, 0)
		s := must2(r.e.Stream("S"))
		export := func(seq uint64, subject string) { // each under an incarnation of its own
			done := make(chan error, 1)
			s.Ingest(&command.Ingest{
				Edge: "E", UID: uid, Incarnation: seq, Base: seq, First: seq, Through: seq, PrevChain: exportdata.Seed(uid, seq, seq), Chain: [16]byte{byte(seq)},
				Msgs: []command.IngestMsg{{Seq: seq, Time: time.Now().UnixNano(), Subject: subject}},
			}, func(_ command.Position, err error) { done <- err })
			r.e.Kick()
			must(0, <-done)
		}
		for i, c := range []struct {
			later  string // the subject of a message that arrives during the backup
			inside bool
		}{{"S.new", false}, {"S.first", true}} {
			export(uint64(2*i+1), "S.first")
			b, want := must(beginBackup(r.e.streams, s, &api.SnapshotRequest{})), must2(s.Position("E", uid))
			if export(uint64(2*i+2), c.later); c.inside {
				want = must2(s.Position("E", uid))
			}
			var data strings.Builder
			must(0, b.Send(&data))
			to := newBackupRig(t, t.TempDir())
			info := must((&transfertest.Backup{Config: s.Config(), Data: []byte(data.String())}).Restore(to.nc))
			to.crash()
			to = newBackupRig(t, to.dir)
			if got := must2(must2(to.e.Stream("S")).Position("E", uid)); !reflect.DeepEqual(got, want) || info.State.LastSeq != want.Msgs {
				t.Errorf("%s: restored %d messages at %+v, want %+v", c.later, info.State.LastSeq, got, want)
			}
			forged := transfertest.Backup{Config: api.StreamConfig{Name: "KV_" + api.EdgesBucket}, Data: []byte(data.String())}
			if must(forged.Restore(to.nc)); !must2(to.e.Stream(forged.Config.Name)).Own() {
				t.Error("the hub would trust a client's backup of its bucket")
			}
		}
	})
}

func TestRestore_MQTTStreams(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		r.e.ServeSessions(mqttsession.Options{})
		r.e.SetMaxRetained(4000)
		for _, subject := range []string{"a", "$MQTT.rmsgs.b"} {
			r.e.Retain(r.srv.Account().Name(), &mqttsession.Message{Subject: subject, Data: []byte("x")}, nil)
		}
		b := must(transfertest.Take(r.nc, api.MQTTRetained, nil))
		b.Config.MaxBytes, b.Config.Subjects = -1, []string{"forged"}

		to := newBackupRig(t, t.TempDir())
		account, sessions := to.srv.Account().Name(), to.e.ServeSessions(mqttsession.Options{})
		to.e.SetMaxRetained(5000)
		if cfg := must(b.Restore(to.nc)).Config; cfg.MaxBytes != 5000 || len(cfg.Subjects) > 0 {
			t.Errorf("restored %+v, want the server's configuration", cfg)
		}
		if got := must(to.e.ReadRetained(account, mqttsession.RetainedQuery{Subjects: []string{">"}, Max: 9})).Messages; len(got) != 1 || got[0].Subject != "a" {
			t.Errorf("the retained messages are %+v", got)
		}
		b.Config.Name = api.MQTTQueue
		if st := must(b.Restore(to.nc)).State; st.Msgs != 0 {
			t.Errorf("the queue has %+v", st)
		}
		if _, _, err := sessions.Connect(t.Context(), account, &mqttsession.Connect{ClientID: "c", Expiry: mqttsession.Never}, idleClient{}); err != nil {
			t.Errorf("a new session got %v", err)
		}
		if _, used := to.e.accounts.Quota.Bounds(false); used != 0 {
			t.Errorf("%d bytes count towards the quota", used)
		}
	})
}

func TestRestore_LeavesNothingAfterAFailure(t *testing.T) {
	test := func(name string, fail func(*testing.T, *backupRig, *transfertest.Backup) *backupRig) {
		runInBubble(t, name, func(t *testing.T) {
			r := newBackupRig(t, t.TempDir())
			r.fill(jetstream.StreamConfig{Name: "S"}, 12, 100<<10)
			must(r.js.CreateConsumer(t.Context(), "S", jetstream.ConsumerConfig{Durable: "C", MaxAckPending: 100}))
			var data strings.Builder
			whole := must(beginBackup(r.e.streams, must2(r.e.Stream("S")), &api.SnapshotRequest{}))
			must(0, whole.Send(&data))
			b := transfertest.Backup{Config: must2(r.e.Stream("S")).Config(), Data: []byte(data.String())}
			must(0, r.js.DeleteStream(t.Context(), "S"))
			r = fail(t, r, new(b))
			r.expectNoTrace()
			if st := must(b.Restore(r.nc)).State; st.Msgs != 12 || st.Consumers != 1 {
				t.Errorf("the next attempt restored %+v", st)
			}
		})
	}
	test("truncated", func(t *testing.T, r *backupRig, b *transfertest.Backup) *backupRig {
		b.Data = b.Data[:len(b.Data)-20]
		_, err := b.Restore(r.nc)
		expectRefusal(t, err, api.ErrStreamRestore)
		return r
	})
	test("vanished client", func(t *testing.T, r *backupRig, b *transfertest.Backup) *backupRig {
		must(b.Send(r.nc))
		if n := len(r.e.Streams()) + must(r.js.AccountInfo(t.Context())).Streams; n != 0 {
			t.Error("an unfinished stream is visible")
		}
		time.Sleep(chunked.Patience + time.Second)
		return r
	})
	test("crash", func(t *testing.T, r *backupRig, b *transfertest.Backup) *backupRig {
		must(b.Send(r.nc))
		synctest.Wait()
		return newBackupRig(t, copyLive(t, r.dir))
	})
	test("subjects taken meanwhile", func(t *testing.T, r *backupRig, b *transfertest.Backup) *backupRig {
		subject := must(b.Send(r.nc))
		must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "T", Subjects: []string{"S.>"}}))
		_, err := transfertest.Finish(r.nc, subject)
		expectRefusal(t, err, api.ErrStreamSubjectOverlap)
		must(0, r.js.DeleteStream(t.Context(), "T"))
		return r
	})
	test("quota", func(t *testing.T, r *backupRig, b *transfertest.Backup) *backupRig {
		r.e.accounts.Quota.Set(0, 1<<20)
		defer r.e.accounts.Quota.Set(0, 0)
		for _, b.State.Bytes = range []uint64{2 << 20, 0} { // the second request hides the size
			_, err := b.Restore(r.nc)
			expectRefusal(t, err, api.ErrStorageResourcesExceeded)
		}
		return r
	})
}

func TestRestore_Refusals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		for _, c := range []struct {
			op, body string
			want     *api.Error
		}{
			{"SNAPSHOT.S", "", api.ErrBadRequest},
			{"SNAPSHOT.S", `{"deliver_subject":"x"}`, api.ErrStreamNotFound},
			{"RESTORE.S", "", api.ErrBadRequest},
			{"RESTORE.S", `{"config":{"name":"T"}}`, api.ErrStreamMismatch},
			{"RESTORE.S", `{"config":{"num_replicas":3}}`, api.ErrStreamReplicasNotSupported},
			{"RESTORE.S", `{"config":{"storage":"memory"}}`, api.ErrStreamRestore},
			{"RESTORE.$MQTT_msgs", `{"config":{}}`, api.ErrStreamRestore},
		} {
			expectRefusal(t, transfertest.Ask(r.nc, "$JS.API.STREAM."+c.op, []byte(c.body), new(json.RawMessage)), c.want)
		}
		for i := range maxTransfers + 1 {
			_, err := (&transfertest.Backup{Config: api.StreamConfig{Name: fmt.Sprint("S", i)}}).Send(r.nc)
			if (err != nil) != (i == maxTransfers) {
				t.Errorf("restore %d got %v", i, err)
			}
		}
		time.Sleep(chunked.Patience + time.Second)
		r.expectNoTrace()
	})
}
