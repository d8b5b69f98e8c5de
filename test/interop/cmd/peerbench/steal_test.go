package main

import "testing"

func TestStolenSince(t *testing.T) {
	const before = "cpu  100 0 50 800 10 0 10 30 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n"
	for after, want := range map[string]float64{
		"cpu  200 0 80 840 10 0 20 50 0 0\n": 10,
		"cpu  200 0 80 840 10 0 20 30 0 0\n": 0,
		before:                               0,
		"":                                   0,
	} {
		if got := parseTicks(after).stolenSince(parseTicks(before)); got != want {
			t.Errorf("%q: %v %%, want %v", after, got, want)
		}
	}
}
