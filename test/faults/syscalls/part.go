//go:build linux && (amd64 || arm64)

package main

import (
	"fmt"
	"hash/fnv"
)

// part selects a share of the system calls to test, so that several short runs of the program can
// cover them all. The text "2/10" means the second of ten shares.
type part struct{ n, of int }

func (p part) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%d/%d", p.n, p.of), nil }

func (p *part) UnmarshalText(text []byte) error {
	if n, err := fmt.Sscanf(string(text), "%d/%d", &p.n, &p.of); err != nil || n != 2 || p.n < 1 || p.n > p.of {
		return fmt.Errorf("%q is no part such as 2/10", text)
	}
	return nil
}

// take returns the system calls (points) that belong to this share. The share of a point does not
// depend on the other points, because separate runs of the program may count slightly different
// numbers of calls.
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
