package main

import "testing"

func TestGCPercent(t *testing.T) {
	for _, tc := range []struct {
		links int
		live  uint64
		want  int
	}{{0, 0, 100}, {1, 5e6, 100}, {2000, 2000 * linkHeap, 15}, {2000, 40e6, 15}, {2000, 4000 * linkHeap, 58}, {2000, 1e10, 100}} {
		if got := gcPercent(tc.links, tc.live); got != tc.want {
			t.Errorf("%d links in %d bytes: %d%%, want %d%%", tc.links, tc.live, got, tc.want)
		}
	}
}

func TestBusyHubCollectsAsUsual(t *testing.T) {
	var p pacer
	for _, phase := range []struct {
		name              string
		seconds, newLinks int
		crowded           bool
		garbage           uint64
		want              int
	}{
		{"edges connect", 10, 200, false, 100e6, 15},
		{"a burst", 2, 0, false, 100e6, 15},
		{"busy", 60, 0, false, 100e6, 100},
		{"a pause", 2, 0, false, 5e6, 100},
		{"idle", 5, 0, false, 5e6, 15},
		{"handshakes stall", 10, 1, true, 5e6, 15},
		{"a crowd returns", 1, 200, true, 100e6, 100},
		{"its rest", 3, 200, false, 100e6, 100},
		{"idle again", 5, 0, false, 5e6, 15},
	} {
		var got int
		for range phase.seconds {
			got = p.next(p.links+phase.newLinks, phase.crowded, 80e6, p.allocated+phase.garbage)
		}
		if got != phase.want {
			t.Errorf("%s: %d%%, want %d%%", phase.name, got, phase.want)
		}
	}
}
