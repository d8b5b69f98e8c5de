package history

import (
	"slices"
	"testing"

	"petiole/internal/jetstream/command"
)

// after returns an epoch that began when the stream had the messages 1 to last.
func after(id, last uint64) command.Epoch { return command.Epoch{ID: id, Version: last, Last: last} }

func TestShared(t *testing.T) {
	var long List
	for i := range uint64(command.MaxEpochs + 1) {
		long = append(long, after(100+i, i))
	}
	read := List{after(1, 0), after(2, 10)}.Through(20)
	full := read.With(long[:command.MaxEpochs].Through(command.MaxEpochs))
	for name, c := range map[string]struct {
		seen Seen
		list List
		want Result
	}{
		"a new reader":                {nil, List{after(1, 5)}, Result{}},
		"a restart":                   {read, List{after(1, 0), after(2, 10), after(3, 25)}, Result{Through: 20, Related: true}},
		"a restore":                   {read, List{after(1, 0), after(3, 7)}, Result{Through: 7, Related: true}},
		"more of an earlier epoch":    {read, List{after(1, 0), after(3, 15)}, Result{Through: 10, Related: true}},
		"an epoch that goes back":     {read, List{after(1, 0), after(2, 10), after(3, 4)}, Result{Through: 4, Related: true}},
		"recreated":                   {read, List{after(3, 0)}, Result{}},
		"recreated with first_seq":    {read, List{{ID: 3, Version: 18, Last: 9}}, Result{}},
		"a backup without epochs":     {read, List{after(3, 7)}, Result{Doubtful: 7}},
		"no epochs":                   {read, nil, Result{Doubtful: 20}},
		"a restart with a full set":   {full, long[1:], Result{Through: command.MaxEpochs, Related: true}},
		"a forgotten history returns": {full, List{after(1, 0)}, Result{Doubtful: 2000}},
	} {
		if got := Shared(c.seen, c.list, 2000); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestSeenKeepsTheOrderOfAdvances(t *testing.T) {
	got := Seen{{1, 5}, {2, 9}, {3, 4}}.With(Seen{{1, 6}, {2, 8}, {3, 4}, {4, 0}})
	if want := (Seen{{2, 9}, {3, 4}, {1, 6}, {4, 0}}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestWithinSparesOtherHistories(t *testing.T) {
	got := Seen{{1, 30}, {9, 40}, {2, 20}}.Within(List{after(1, 0), after(2, 10)}, 15)
	if want := (Seen{{1, 30}, {9, 40}, {2, 15}}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDecode(t *testing.T) {
	list := List{after(1<<63, 0), after(2, 300)}
	seen := list.Through(400)
	if b := seen.AppendTo(nil); !slices.Equal(DecodeSeen(b), seen) || DecodeSeen(b[:len(b)-1]) != nil {
		t.Errorf("the set is %v, and without its last byte %v", DecodeSeen(b), DecodeSeen(b[:len(b)-1]))
	}
	if b := command.AppendEpochs(nil, list); !slices.Equal(DecodeList(b), list) || DecodeList(b[:len(b)-1]) != nil {
		t.Errorf("the list is %v, and without its last byte %v", DecodeList(b), DecodeList(b[:len(b)-1]))
	}
}
