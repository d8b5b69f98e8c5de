package tutorial

import "testing"

func TestShows(t *testing.T) {
	const output = "  stored  101\nwaiting 0\nlost 0\n"
	for want, ok := range map[string]bool{
		"stored 101\nlost 0": true, "stored …": true,
		"stored 10": false, "stored 1.1": false, "lost 0\nwaiting 0": false, "lost 0\nlost 0": false, "stored … 0": false,
	} {
		if shows(output, want) != ok {
			t.Errorf("%q: want %v", want, ok)
		}
	}
}
