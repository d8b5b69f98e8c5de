package exportdata

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"
)

func TestXXH64FollowsItsDefinition(t *testing.T) {
	c, prev := Chainer{Hash: XXH64}, Seed(UID{1}, 3, 1)
	check := func(got Chain, input string) {
		t.Helper()
		want := fmt.Sprintf("%016x0078786836340001", xxhash.Sum64String(string(prev[:])+input))
		if got.String() != want || got.Hash() != XXH64 || prev.Hash() != SHA256 {
			t.Errorf("%d bytes give %v, want %v", len(input), got, want)
		}
	}
	const seven = "\x00\x00\x00\x00\x00\x00\x00\x07"
	check(c.Gap(prev, Gap{First: 7, Last: 7, Reason: GapDeleted}), "\x00"+seven+seven+"\x02")
	for _, n := range []int{0, small - 1, small, 3 * small} {
		data, size := bytes.Repeat([]byte("d"), n), binary.BigEndian.AppendUint32(nil, uint32(n))
		check(c.Msg(prev, 7, "s", []byte("h"), data), "\x01"+seven+"\x00\x00\x00\x01s\x00\x00\x00\x01h"+string(size)+string(data))
	}
}
