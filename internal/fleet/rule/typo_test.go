package rule

import "testing"

func TestSlip(t *testing.T) {
	for wrap, want := range map[string]bool{
		"65,536": true, "65.536": true, "4,294,967,296": true, "1,024": true, "65,536,4294967296": true,
		"65536": false, "360": false, "256,65536": false, "100,256": false, "6553.6": false, "4294967.296": false,
	} {
		if got := Typo("every=1h stats=increase wrap=" + wrap); (got != "") != want {
			t.Errorf("wrap=%s: %q", wrap, got)
		}
	}
}
