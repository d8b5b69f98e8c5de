package plan

import "testing"

func TestSpell(t *testing.T) {
	for name, want := range map[string]string{
		"Leeds North": "Leeds_North", "Москва 12": "Moskva_12", "Щёлково": "Shchelkovo", "Überlingen": "Uberlingen", "U\u0308berlingen": "Uberlingen",
		"Łódź": "Lodz", "Αθήνα": "Athina", "東京1": "u6771_u4eac_1", "_INBOX": "INBOX", "(old) York": "old_York", "$$": "x2424_",
	} {
		if got := Spell(name); got != want || Token(got) != got {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}
