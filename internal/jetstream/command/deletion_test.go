package command

import (
	"reflect"
	"testing"
)

func TestDeletionsKeepTheirBytes(t *testing.T) {
	for record, c := range map[string]Deletion{
		"\x02\x00":             &DeleteMsg{},
		"\x02\x07":             &DeleteMsg{Seq: 7},
		"\x02\xac\x02\x01":     &DeleteMsg{Seq: 300, Erase: true},
		"\x02\x07\x03":         &DeleteMsg{Seq: 7, Forget: true},
		"\x02\x00\x01":         &EraseRemoved{},
		"\x02\x00\x02\x07\x09": &ErasureDone{Progress: []byte{7, 9}},
	} {
		if got := c.AppendTo(nil); string(got) != record {
			t.Errorf("%#v is %q, want %q", c, got, record)
		}
		if got, err := DecodeDeletion([]byte(record)); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%q is %#v, %v", record, got, err)
		}
	}
	for _, record := range []string{"", "\x02", "\x02\x80", "\x03\x07"} {
		if c, err := DecodeDeletion([]byte(record)); err == nil {
			t.Errorf("%q is read as %#v", record, c)
		}
	}
}
