package msgstore

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// The index has right checksums and wrong sequences, as after a bug.
func TestVerifyComparesIndex(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		listed []uint64 // for the subject of the messages 1, 4 and 5
		want   string
	}{
		{[]uint64{1, 4, 5}, "<nil>"},
		{[]uint64{1, 2, 4, 5, 9}, "<nil>"},
		{[]uint64{1, 5}, `"a" leads to 2 of its 3 messages`},
		{[]uint64{1, 3, 6}, `"a" leads to 1 of its 3 messages`}, // the same count, and the same sum
	} {
		dir := t.TempDir()
		s, err := Open(dir, Options{noSync: true})
		if err != nil {
			t.Fatal(err)
		}
		for subject := range strings.FieldsSeq("a b b a a b") {
			if _, err := s.Append(storage.Message{Subject: subject, Time: 1}); err != nil {
				t.Fatal(err)
			}
		}
		checkpoint(t, s, 1)
		a, _, err := s.disk.Subject("a")
		err = errors.Join(err, s.disk.update(func(tx *bbolt.Tx) error {
			return s.disk.putPosts(tx.Bucket(bucketPost), a.ID, 1, c.listed, new(arena))
		}), s.Close())
		if err != nil {
			t.Fatal(err)
		}
		var found error
		if _, err := Verify(dir, func(err error) { found = errors.Join(found, err) }); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(fmt.Sprint(found), c.want) {
			t.Errorf("an index of %v: %v, want %s", c.listed, found, c.want)
		}
	}
}
