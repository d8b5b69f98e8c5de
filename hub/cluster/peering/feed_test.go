package peering

import (
	"bufio"
	"bytes"
	"maps"
	"math/rand/v2"
	"strconv"
	"testing"
)

// The connection accepts no data, so most subscription changes are merged instead of queued. A
// frame that is sent later still comes after all of those changes.
func TestMergedInterestStaysSmall(t *testing.T) {
	out, table := NewOutbox(), NewTable(1)
	defer table.Follow(&Feed{Calls: NewCalls(t.Context(), out, "", nil, nil), Merge: true})()
	r, want := rand.New(rand.NewPCG(1, 2)), map[Key]bool{}
	for i := range 200_000 {
		k := Key{Subject: strconv.Itoa(r.IntN(100))}
		if want[k] {
			table.Add(k, -1)
			delete(want, k)
		} else {
			table.Add(k, 1)
			want[k] = true
		}
		if i%50_000 == 49_999 {
			out.Send(typeBeat, nil)
		}
	}
	if n := out.Pending(); n > maxPendingInterest+10_000 {
		t.Errorf("%d bytes are pending", n)
	}
	var sent bytes.Buffer
	for _, c := range out.chunks {
		sent.Write(*c)
	}
	got, in := map[Key]bool{}, frameReader{r: bufio.NewReader(&sent), limit: maxFrame}
	for typ, content, err := in.next(); err == nil; typ, content, err = in.next() {
		if k, weight, _ := DecodeInterest(content); typ == TypeInterest && weight > 0 {
			got[k] = true
		} else if typ == TypeInterest {
			delete(got, k)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the peer knows %d subjects, want %d", len(got), len(want))
	}
}
