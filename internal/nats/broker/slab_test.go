package broker

import "testing"

func TestLargePoolReusesFittingSlabs(t *testing.T) {
	for n, fits := range map[int]bool{49: false, 50: true, 100: true, 101: false} {
		var p largePool
		s := p.get(100)
		p.put(s)
		if got := p.get(n); (got == s) != fits || cap(got.b) < n {
			t.Errorf("%d bytes: reused %t, room for %d", n, got == s, cap(got.b))
		}
		if p.get(100) == s {
			t.Errorf("%d bytes: the slab stays in the pool", n)
		}
	}
}
