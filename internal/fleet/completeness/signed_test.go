package completeness

import (
	"bufio"
	"encoding/json"
	"os"
	"testing"
	"time"

	"petiole/internal/fleet"
)

// closeWaiting does what `hub reconcile NAME --close` does.
func (s *shop) closeWaiting() {
	s.Close(Closure{Until: s.now, SignOff: SignOff{"admin", s.now, "was shut"}, Waiting: true})
}

// eachSignature runs a scenario for each kind of sign-off. The computer has left at 01:00, and its time is closed up to 04:00.
func eachSignature(t *testing.T, name string, run func(s *shop, pc *computer)) {
	for kind, sign := range map[string]func(*shop){
		"hours":     func(*shop) {},
		"pause":     func(s *shop) { s.pause(time.Time{}, hour(4), "refit") },
		"reconcile": func(s *shop) { s.now = hour(4); s.closeWaiting() },
	} {
		scenario(t, name+"/"+kind, func(s *shop, pc *computer) {
			if kind == "hours" {
				s.open("00:00-01:00,04:00-24:00", "SALES")
			}
			s.step("complete 1 waiting")
			pc.stop()
			s.scan()
			sign(s)
			s.now = hour(4)
			s.step("complete 1 closed 4 waiting")
			run(s, pc)
		})
	}
}

// linkWith links a computer whose oldest waiting message has that time.
func (pc *computer) linkWith(oldest time.Time) {
	pc.link()
	pc.ledger.Waiting, pc.row.Oldest = 3, oldest
}

func TestBacklogOfSignedTime(t *testing.T) {
	eachSignature(t, "waits until its mark", func(s *shop, pc *computer) {
		pc.linkWith(hour(2))
		s.step("complete 1 waiting 4 waiting")
		pc.cut()
		s.step("complete 1 waiting 4 waiting")
		pc.link()
		pc.ledger.Waiting = 0
		s.step("complete 8 waiting")
	})
	eachSignature(t, "a younger one voids nothing", func(s *shop, pc *computer) {
		pc.linkWith(hour(4))
		s.step("complete 1 closed 4 waiting")
	})
	eachSignature(t, "a signature during the link holds until the next", func(s *shop, pc *computer) {
		pc.linkWith(hour(2))
		s.step("complete 1 waiting 4 waiting")
		s.closeWaiting()
		for range 2 {
			s.now = s.now.Add(time.Hour)
			s.scan()
			if got := Worst(Periods([]Statement{s.Statement()}), Interval{hour(1), hour(6)}); got != Closed {
				s.t.Fatalf("the signed time is %s", got)
			}
		}
		pc.linkWith(hour(2))
		s.step("complete 1 waiting 6 waiting")
	})
}

func TestLateMessagesFollowEachSignature(t *testing.T) {
	arrive := func(s *shop, pc *computer, at time.Time) bool {
		s.now = hour(30)
		pc.link()
		pc.arrivals = fleet.Arrivals{Msgs: 2, First: at, Last: at}
		s.scan()
		return s.Summary().Late != nil
	}
	eachSignature(t, "of closed time", func(s *shop, pc *computer) {
		if !arrive(s, pc, hour(2)) {
			s.t.Fatal("no alarm")
		}
	})
	eachSignature(t, "of waiting time", func(s *shop, pc *computer) {
		if arrive(s, pc, hour(5)) {
			s.t.Fatal("an alarm")
		}
	})
	scenario(t, "of an export that had ended", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = exportTo("SALE"), true
		s.step("complete 1 gap:export_ended")
		s.closeGaps()
		s.plan.Exports, pc.row.Retired = exportTo("SALES"), false
		if !arrive(s, pc, hour(5)) {
			s.t.Fatal("no alarm")
		}
	})
}

func TestFarewellPrecedesTheJoinByAtMostAnHour(t *testing.T) {
	swap := func(name string, pause time.Duration, signs bool, want State) {
		scenario(t, name, func(s *shop, old *computer) {
			s.step("complete 1 waiting")
			old.stop()
			s.scan()
			s.now = s.now.Add(pause)
			if signs {
				old.SignOff = SignOff{At: s.now, Reason: "was off"}
			}
			old.replace(2)
			s.now = s.now.Add(time.Minute)
			s.scan()
			if got := Worst(Periods([]Statement{s.Statement()}), Interval{Until: s.now}); got != want {
				s.t.Fatalf("got %s, want %s", got, want)
			}
		})
	}
	swap("in time", time.Hour, false, Complete)
	swap("too early", time.Hour+time.Second, false, Gap)
	swap("too early, but signed", time.Hour+time.Second, true, Closed)
}

// The file has records that version 0.7 wrote in this package's scenarios, each with what that version made of it.
func TestRecordsOf07KeepTheirAnswers(t *testing.T) {
	file, err := os.Open("testdata/books-0.7.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	n, lines := 0, bufio.NewScanner(file)
	for lines.Scan() {
		n++
		var was struct {
			Log         Log `json:"book"`
			Periods     string
			Alarm, Late bool
		}
		if err := json.Unmarshal(lines.Bytes(), &was); err != nil {
			t.Fatal(err)
		}
		got, summary := format(Periods([]Statement{was.Log.Statement()})), was.Log.Summary()
		if got != was.Periods || (summary.Alarm != nil) != was.Alarm || (summary.Late != nil) != was.Late {
			t.Errorf("line %d: got %s and %+v, want %s", n, got, summary, was.Periods)
		}
	}
	if n == 0 || lines.Err() != nil {
		t.Fatalf("%d records, %v", n, lines.Err())
	}
}
