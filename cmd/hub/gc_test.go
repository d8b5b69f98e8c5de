package main

import "testing"

func TestGCPercent(t *testing.T) {
	for _, tc := range []struct {
		links int
		live  uint64
		want  int
	}{{0, 0, 100}, {1, 4e6, 100}, {2000, 80e6, 25}, {2000, 40e6, 25}, {2000, 160e6, 63}, {2000, 8e9, 100}} {
		if got := gcPercent(tc.links, tc.live); got != tc.want {
			t.Errorf("%d links in %d octets: %d%%, want %d%%", tc.links, tc.live, got, tc.want)
		}
	}
}
