package meta

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// The source's calls may be repeated, or arrive at any later time. The state is reloaded after each.
func TestTargetIgnoresLateCalls(t *testing.T) {
	for script, want := range map[string]string{
		"arrive1 arrive1":                   "arriving 1",
		"drop1 arrive1 take1":               "absent",
		"arrive1 drop1 tidy0 arrive1 take1": "absent",
		"arrive1 drop1 arrive2":             "absent", // the tombstones would remove the new copies
		"arrive1 drop1 tidy0 arrive2 drop1": "arriving 2",
		"arrive1 drop1 tidy0 arrive2 take1": "arriving 2",
		"arrive1 arrive2 drop2":             "arriving 1",
		"arrive1 take1 drop1 arrive1 take1": "listed 1",
		"arrive1 take1 drop2 arrive3":       "listed 1",
	} {
		d := newDriver(t, "a", "b", "c")
		s := &Stream{Spec: d.spec("S", 3)}
		for call := range strings.FieldsSeq(script) {
			op, number := MoveOp(call[:len(call)-1]), uint64(call[len(call)-1]-'0')
			if op != "tidy" {
				d.do(Command{Move: &MoveStep{Op: op, MoveID: MoveID{s.Key(), s.UID, number}, Stream: s, Index: 7}})
			} else {
				for stone := range d.State().tombstones.Values("") {
					d.do(Command{CopyRemoved: stone})
				}
			}
			saved, _ := d.State().Encode()
			state, err := Decode(saved, Version)
			if err != nil || state.Usage("A") != d.State().Usage("A") {
				t.Fatalf("%s: the snapshot differs after %s: %v", script, call, err)
			}
			if _, err := Decode(saved, 4); !errors.Is(err, ErrVersion) {
				t.Fatalf("an older program reads the state: %v", err)
			}
			d.Machine = NewMachine(state, Version)
		}
		got, counted := "absent", 0
		if listed := d.State().Stream("A", "S"); listed != nil && listed.FoundedAt == 7 {
			got, counted = fmt.Sprint("listed ", listed.Moves), 1
		} else if m := d.State().Move(s.Key()); m.In(Arriving) {
			got, counted = fmt.Sprint("arriving ", m.Number), 1
		}
		if streams := d.State().Usage("A").Streams; got != want || streams != counted {
			t.Errorf("%s: %s with %d streams counted, want %s", script, got, streams, want)
		}
	}
}
