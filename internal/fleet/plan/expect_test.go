package plan

import "testing"

func TestExpect(t *testing.T) {
	for text, want := range map[string]string{
		"1h": "1h", "90m": "1h30m", "10m": "10m", "2d": "48h", "30s": "30s", "1h 8:00 - 20:00": "1h 08:00-20:00", "1h 22:00-06:00": "1h 22:00-06:00",
		"1h Open": "1h open", "1h open 08:00-20:00": "",
		"7": "", "0s": "", "1h soon": "", "12h 08:00-20:00": "",
	} {
		if got, err := ParseExpect(text); (err != nil) != (want == "") || err == nil && got.String() != want {
			t.Errorf("%q: %v, %v; want %q", text, got, err, want)
		}
	}
}

func TestExpectEach(t *testing.T) {
	for text, want := range map[string]ExpectEach{
		"600s": "10m", "10m parts=2 Mon-Fri 6:00-22:00 tokens=2,1": "10m Mon-Fri 06:00-22:00 tokens=1,2 parts=2", "None": "",
		"1h open": "", "": "", "tokens=1": "", "none tokens=1": "", "1h tokens=0": "", "1h tokens=": "", "1h tokens=65": "", "1h parts=1,2": "", "1h by=id": "", "1h parts=1 parts=2": "",
	} {
		if got, err := ParseExpectEach(text); got != want || (err == nil) != (want != "" || text == "None") {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}
