//go:build linux && (amd64 || arm64)

package main

import (
	"fmt"
	"hash/fnv"
)

// part selects one of several runs that divide the system calls to test among them, to keep each
// run short. Its text form is like 2/10, counted from 1.
type part struct{ n, of int }

func (p part) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%d/%d", p.n, p.of), nil }

func (p *part) UnmarshalText(text []byte) error {
	if n, err := fmt.Sscanf(string(text), "%d/%d", &p.n, &p.of); err != nil || n != 2 || p.n < 1 || p.n > p.of {
		return fmt.Errorf("%q is no part such as 2/10", text)
	}
	return nil
}

// take returns the fault points that belong to this run. Which run gets a point does not depend on
// the other points, because runs may count slightly different numbers of calls.
func (p part) take(points []point) (out []point) {
	for _, at := range points {
		h := fnv.New64a()
		fmt.Fprint(h, at)
		if int(h.Sum64()>>1)%p.of == p.n-1 {
			out = append(out, at)
		}
	}
	return out
}
