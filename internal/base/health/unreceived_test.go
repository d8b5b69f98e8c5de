package health

import (
	"strings"
	"testing"
	"time"
)

func TestUnreceivedSaysWhatItLeavesOut(t *testing.T) {
	var seqs []uint64
	for seq := range uint64(maxRuns + 1) {
		seqs = append(seqs, 2*seq+1)
	}
	u := UnreceivedOf("CMD", seqs).join(UnreceivedOf("CMD", []uint64{41, 42, 43})) // a crash repeats the last batch
	if text := u.Advice(); !strings.Contains(text, ": 3, 5,") || !strings.Contains(text, " 39, 41-43, and earlier ones") {
		t.Errorf("the advice is %q", text)
	}
}

func TestUnreceivedListsEachSequenceOnce(t *testing.T) {
	u := UnreceivedOf("CMD", []uint64{3, 5, 9}).join(UnreceivedOf("CMD", []uint64{1, 3, 4, 9}))
	if want := (Unreceived{Stream: "CMD", Seqs: "1 3-5 9"}); u != want {
		t.Errorf("got %+v, want %+v", u, want)
	}
}

func TestAcknowledgedSequencesLeaveTheAlarm(t *testing.T) {
	for _, c := range []struct{ listed, acknowledged, want string }{
		{"1-2", "1", "2"},
		{"1-9 12", "3-4 6 9-11", "1-2 5 7-8 12"},
		{"3 7", "1-5", "7"},
		{"3", "3", "3"}, // another device has missed the same
		{"3", "", "3"},
		{"3-5", "9-1 x 18446744073709551615", "3-5"},
	} {
		var j Journal
		event := DeliveryLost.New("Lost.").Occurred(9, time.Now())
		event.Unreceived = Unreceived{Stream: "CMD", Seqs: c.listed}
		j.Record(event)
		j.Acknowledge(Acks{
			{Code: DeliveryLost, Unreceived: Unreceived{Stream: "CMD", Seqs: c.acknowledged}},
			{Code: DeliveryLost, Unreceived: Unreceived{Stream: "ALL", Seqs: "2 7"}},
		})
		want := Unreceived{Stream: "CMD", Seqs: c.want}
		if got := j.Conditions(time.Now())[0]; got.Unreceived != want || got.Text != "Lost. "+want.Advice() {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestAdviceThatWasStoredIsShownOnce(t *testing.T) {
	event := DeliveryLost.New("Lost. A device had not yet subscribed on this computer for these sequences of CMD: 2, 5-7. "+
		"See them with `hub tail STREAM --seq FIRST-LAST`. A device that was still at a replaced computer has got them there. "+
		"Let the others subscribe, and then publish again what is still due; each subscriber of the topic gets that copy.").Occurred(4, time.Now())
	event.Unreceived = Unreceived{Stream: "CMD", Seqs: "2 5-7"}
	j := Journal{Events: List{event}}
	j.Upgrade()
	if got := j.Conditions(time.Now())[0].Text; got != "Lost. "+event.Unreceived.Advice() {
		t.Errorf("the text is %q", got)
	}
}
