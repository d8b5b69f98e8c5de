package handover

import (
	"testing"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage/replication"
)

const (
	halt, resume, give = command.MoveHalt, command.MoveResume, command.MoveGive
	end, lift          = command.MoveEnd, command.MoveLift
)

func TestNext(t *testing.T) {
	at := func(op command.MoveOp, halts int) command.MoveState {
		return command.MoveState{Number: 1, Last: op, Index: 9, Halts: halts}
	}
	ready := Copy{Following: true, Saved: 9}
	for name, c := range map[string]struct {
		stream command.MoveState
		age    time.Duration
		second Copy
		listed bool
		want   string
	}{
		"no snapshot yet":       {at(0, 0), time.Hour, Copy{}, false, "wait"},
		"a copy lags":           {at(0, 0), time.Hour, Copy{Following: true, Lag: MaxLag + 1}, false, "wait"},
		"all follow":            {at(0, 0), 0, ready, false, "halt"},
		"applied, not saved":    {at(halt, 1), 0, Copy{Following: true, Saved: 8}, false, "wait"},
		"saved beyond the halt": {at(halt, 1), 0, Copy{Following: true, Saved: 10}, false, "wait"},
		"all have saved":        {at(halt, 1), 0, ready, false, "give"},
		"the last halt works":   {at(halt, MaxHalts), MaxHalt, ready, false, "give"},
		"the halt lasts":        {at(halt, 1), MaxHalt, Copy{}, false, "resume"},
		"just resumed":          {at(resume, 1), time.Second, ready, false, "wait"},
		"rested":                {at(resume, 1), time.Minute, ready, false, "halt"},
		"five halts":            {at(resume, MaxHalts), 0, ready, false, "end"},
		"outrun":                {at(0, 0), 0, Copy{Outruns: MaxOutruns}, false, "end"},
		"full":                  {at(halt, 1), 0, Copy{Refusal: "full"}, false, "end"},
		"nothing undoes a give": {at(give, MaxHalts), time.Hour, Copy{Refusal: "full"}, true, "take"},
		"cancelled":             {at(end, 1), 0, ready, false, "stay"},
		"restored":              {at(0, 0), 0, ready, true, "fence"},
	} {
		action, cmd := Next(&Facts{Accepted: true, Listed: c.listed, Stream: c.stream, Age: c.age, Copies: []Copy{ready, c.second}})
		if action == Commit {
			action = Action(cmd.Op.String())
		}
		if string(action) != c.want {
			t.Errorf("%s: got %s, want %s", name, action, c.want)
		}
	}
}

// Leaders with outdated facts may commit any commands of two moves, in any order.
func TestEveryOrderOfCommands(t *testing.T) {
	var explore func(s command.MoveState, ended uint64, log []command.Move)
	explore = func(s command.MoveState, ended uint64, log []command.Move) {
		index := uint64(len(log) + 1)
		for op := halt; op <= end && index < 8; op++ {
			for i := range 2 * index {
				var c command.Move
				if err := c.Decode((&command.Move{Op: op, Number: 1 + i%2, Index: i / 2}).AppendTo(nil)); err != nil {
					t.Fatal(err)
				}
				switch next := s.After(&c, index); {
				case next == s, c.Index > 0 && (op == halt || op == end):
				case s.Last == give, c.Number <= ended, (op == give || op == resume) && (!s.Halted() || c.Index != index-1), s.Halted() && c.Number != s.Number:
					t.Fatalf("%+v has an effect after %+v", c, log)
				case op == end:
					explore(next, c.Number, append(log, c))
				default:
					explore(next, ended, append(log, c))
				}
			}
		}
		if s.After(&command.Move{Op: lift, Number: s.Number}, index).Halted() {
			t.Fatalf("the halt stays after %+v", log)
		}
	}
	explore(command.MoveState{}, 0, nil)
}

func TestCopiesGetNothingBeyondAStandingHalt(t *testing.T) {
	entries := []replication.Entry{{Index: 4}, {Index: 5}, {Index: 6}}
	for last, want := range map[command.MoveOp]int{halt: 2, give: 2, resume: 3} {
		if got := len(Sendable(entries, command.MoveState{Last: last, Index: 5})); got != want {
			t.Errorf("after %v: %d entries, want %d", last, got, want)
		}
	}
}
