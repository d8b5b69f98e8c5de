package jetstream

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/testkit/bubble"
	"petiole/storage"
	"petiole/storage/wal"
)

// expectEpochs checks after which sequences the epochs of S begin. Unlike a reader, it logs none.
func (r *backupRig) expectEpochs(want ...uint64) {
	r.t.Helper()
	s := must2(r.e.Stream("S"))
	s.replica.Lock()
	defer s.replica.Unlock()
	var got []uint64
	for _, e := range s.replica.Machine.Copies().Epochs("") {
		got = append(got, e.Last)
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("the epochs begin after %v, want %v", got, want)
	}
}

func TestEpoch_PrecedesTheFirstChangeOfATerm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		r.fill(jetstream.StreamConfig{Name: "S"}, 3, 1)
		r.crash()
		r = newBackupRig(t, r.dir)
		r.expectEpochs(0)
		must(0, must(r.js.Stream(ctx, "S")).DeleteMsg(ctx, 1))
		r.expectEpochs(0, 3)
		publishN(t, r.js, "S.x", 4)
		for _, after := range []uint64{5, 1, 99} {
			must(0, must2(r.e.Stream("S")).BeginEpoch(after))
		}
		r.expectEpochs(0, 3, 5, 5, 7)
	})
}

func TestEpoch_IdleStreamsWriteNothingAtAStart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		for i := range 50 {
			s := r.fill(jetstream.StreamConfig{Name: fmt.Sprint("S", i)}, 1, 1)
			must(s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C"}))
		}
		r.stop()
		before := r.e.journal.Written()
		r = newBackupRig(t, r.dir)
		time.Sleep(time.Minute)
		if n := r.e.journal.Written() - before; n != 0 {
			t.Errorf("the start has written %d records", n)
		}
	})
}

// refusedEpochs is a log that takes all records but epochs.
type refusedEpochs struct {
	ordering.Log
	why error
}

func (l *refusedEpochs) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	return l.ProposeLazy(g, tag, parts...)
}

func (l *refusedEpochs) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	return l.ProposeLazy(g, tag, parts...)
}

func (l *refusedEpochs) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	if command.KindOf(parts[0]) == command.KindEpoch {
		return l.why
	}
	return l.Log.ProposeLazy(g, tag, parts...)
}

func TestEpoch_OnlyMessagesOnAFullDiskWaitForIt(t *testing.T) {
	for why, waits := range map[error]bool{wal.ErrNoSpace: true, errors.New("a node is too old"): false} {
		bubble.Test(t, func(t *testing.T) {
			log := &refusedEpochs{why: why}
			r := newBackupRig(t, t.TempDir(), through(log, &log.Log))
			s := r.fill(jetstream.StreamConfig{Name: "S"}, 0, 0)
			if _, err := r.js.Publish(t.Context(), "S.x", nil); (err != nil) != waits {
				t.Errorf("%v: the publish returns %v", why, err)
			}
			must(0, s.Purge(t.Context()))
		})
	}
}

func TestLateAckAfterADiskImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newBackupRig(t, t.TempDir())
		s := r.fill(jetstream.StreamConfig{Name: "S", Retention: jetstream.WorkQueuePolicy}, 0, 0)
		must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		take := func() (ack string) {
			time.Sleep(time.Second)
			must(r.js.Publish(ctx, "S.job", nil))
			return must(r.nc.Request("$JS.API.CONSUMER.MSG.NEXT.S.C", nil, time.Minute)).Reply
		}
		inImage := take()
		r.stop()
		image := copyLive(t, r.dir)
		r = newBackupRig(t, r.dir)
		late := take()
		r.stop()
		r = newBackupRig(t, image)
		current := take()
		take()
		if _, err := r.nc.Request(late, nil, time.Minute); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("the acknowledgement of a lost job: %v", err)
		}
		for i, ack := range []string{inImage, current, "$JS.ACK.S.C.1.3.3.0.0"} {
			must(r.nc.Request(ack, nil, time.Minute))
			if n := len(r.messages("S")); n != 2-i {
				t.Errorf("%d jobs are left after %s, want %d", n, ack, 2-i)
			}
		}
	})
}
