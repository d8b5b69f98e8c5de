package consumer

import (
	"testing"
	"time"

	"petiole/internal/jetstream/api"
)

// follower is a consumer machine that serves no clients. It only applies the log records of a rig's
// consumer, and does so with a delay.
type follower struct {
	r       *rig
	m       *Machine
	applied int // number of records applied
}

// follow returns a follower for a rig's consumer, which must not have emitted a record yet.
func (r *rig) follow() *follower { return &follower{r: r, m: r.m.Clone()} }

// step applies the next record and reports whether there was one.
func (f *follower) step() bool {
	if f.applied == len(f.r.sink.records) {
		return false
	}
	if err := f.m.Apply(f.r.sink.records[f.applied]); err != nil {
		f.r.t.Fatal(err)
	}
	f.applied++
	f.r.m.SyncFloor(f.m)
	return true
}

func (f *follower) catchUp() {
	for f.step() {
	}
}

// remove removes a message from the stream before the outstanding records are applied.
func (f *follower) remove(seq uint64) {
	if subject, ok := f.r.st.remove(seq); ok {
		f.m.MsgRemoved(seq, subject)
		f.r.m.MsgRemoved(seq, subject)
		f.r.pump()
	}
}

// purge removes all messages from the stream before the outstanding records are applied.
func (f *follower) purge() {
	f.r.st.msgs = nil
	f.m.MsgsPurged()
	f.r.m.MsgsPurged()
	f.r.m.SyncFloor(f.m)
}

// reload replaces the machine with one restored from its snapshot.
func (f *follower) reload() {
	var err error
	if f.m, err = Restore(f.m.Snapshot(), f.r.env()); err != nil {
		f.r.t.Fatal(err)
	}
}

// takeOver applies all records and makes the resulting machine serve clients, as a restart does.
func (f *follower) takeOver() {
	f.catchUp()
	f.r.m = f.m.Clone()
	f.r.m.Start(f.r.now)
	f.r.pump()
}

// A restart keeps the ack floor that clients saw, even if a message was removed before earlier
// consumer records were applied.
func TestFloorAfterOvertakingRemoval(t *testing.T) {
	for _, tc := range []struct {
		name   string
		policy api.AckPolicy
		events func(*rig, *follower)
		want   string
	}{
		{"delivery behind a gap", api.AckExplicit, func(r *rig, f *follower) {
			r.next("in", "2")
			f.remove(1)
		}, "delivered 2/3 floor 1/2 ack 1 redelivered 0 waiting 0 pending 0"},
		{"last attempt", api.AckExplicit, func(r *rig, f *follower) {
			r.next("in", "1")
			r.pass(time.Minute)
			f.remove(1)
		}, "delivered 1/1 floor 0/0 ack 0 redelivered 0 waiting 0 pending 1"},
		{"cumulative acknowledgement", api.AckAll, func(r *rig, f *follower) {
			r.next("in", "2")
			f.catchUp()
			r.ack(0, "", "")
			f.remove(1)
		}, "delivered 2/3 floor 1/1 ack 1 redelivered 0 waiting 0 pending 0"},
		{"purge", api.AckNone, func(r *rig, f *follower) {
			r.next("in", "1")
			f.purge()
		}, "delivered 1/3 floor 1/3 ack 0 redelivered 0 waiting 0 pending 0"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := newRig(t, "a", "b", "a").start(api.ConsumerConfig{Durable: "C", AckPolicy: tc.policy, FilterSubject: "a", MaxDeliver: 1})
			f := r.follow()
			tc.events(r, f)
			r.wantInfo(tc.want)
			f.takeOver()
			r.wantInfo(tc.want)
		})
	}
}
