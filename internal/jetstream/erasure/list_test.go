package erasure

import (
	"errors"
	"slices"
	"testing"

	"petiole/internal/jetstream/command"
)

// value returns the encoded list as the next checkpoint would write it.
func value(t *testing.T, l *List) []byte {
	t.Helper()
	kvs := l.Changes(nil)
	if len(kvs) != 1 || kvs[0].Key != Key {
		t.Fatalf("%+v", kvs)
	}
	l.Saved()
	if len(l.Changes(nil)) != 0 {
		t.Fatal("it is checkpointed again")
	}
	return kvs[0].Value
}

// A message stays on the list until neither the file nor the log contains it.
func TestList(t *testing.T) {
	var l List
	if !l.Settled() || l.InFile() != nil {
		t.Fatal("there is something at the beginning")
	}
	l.Add(300, 10)
	l.Add(5, 11)
	if got := l.InFile(); !slices.Equal(got, []uint64{5, 300}) {
		t.Errorf("in the file are %v", got)
	}
	if got := value(t, &l); !slices.Equal(got, []byte{5, 0xa7, 2}) { // 5, followed by 295 (the difference to 300) as a uvarint
		t.Errorf("the checkpoint has %x", got)
	}
	if l.Logged(20) {
		t.Error("the file has them still")
	}
	l.Add(7, 12)
	l.Erased(2)
	if got := l.InFile(); !slices.Equal(got, []uint64{5, 7}) { // the list no longer knows that 5 is already erased from the file
		t.Errorf("in the file are %v", got)
	}
	if l.Logged(10) {
		t.Error("the log has them up to the record that deleted the last")
	}
	if !l.Logged(11) || l.Len() != 1 {
		t.Errorf("%d are left", l.Len())
	}
	l.Erased(1)
	if l.InFile() != nil || l.Len() != 1 {
		t.Errorf("in the file are %v, on the list %d", l.InFile(), l.Len())
	}
	if !l.Logged(12) || l.Settled() {
		t.Error("no checkpoint knows that nothing is left")
	}
	if got := value(t, &l); got != nil {
		t.Errorf("the checkpoint has %x", got)
	}
	if !l.Settled() {
		t.Error("it is not over")
	}
}

func TestRestore(t *testing.T) {
	var was, is List
	for _, seq := range []uint64{1 << 40, 3, 4} {
		was.Add(seq, 1)
	}
	if err := is.Restore(value(t, &was), 9); err != nil {
		t.Fatal(err)
	}
	if got := is.InFile(); !slices.Equal(got, []uint64{3, 4, 1 << 40}) {
		t.Errorf("restored are %v", got)
	}
	is.Erased(3)
	if is.Logged(8) || !is.Logged(9) { // the list was restored from a checkpoint at LSN 9, so the log must be overwritten through 9
		t.Error("the log is erased up to the wrong record")
	}
	if err := new(List).Restore([]byte{1, 0x80}, 9); !errors.Is(err, command.ErrMalformed) {
		t.Error(err)
	}
}
