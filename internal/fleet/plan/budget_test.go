package plan

import (
	"strings"
	"testing"
	"time"
)

func TestUnits(t *testing.T) {
	const ambiguous = "bits or bytes"
	for text, want := range map[string]any{
		"64kbit/s": 64_000, "64 kbps": 64_000, "64 Kbps": 64_000, "64kbit": 64_000, "64 kbits/sec": 64_000, "9600bps": 9600, "1,5 Mbit/s": 1_500_000,
		"8kB/s": 64_000, "8 KBps": 64_000, "8KiB/s": 65_536, "8 kbyte/s": 64_000, "0.128Mbit/s": 128_000, "64\u00a0kbit/s": 64_000, "None": 0,
		"64kb/s": ambiguous, "64k": ambiguous, "64000": ambiguous, "64KBPS": ambiguous, "64kB": ambiguous, "64kbit/h": ambiguous,
		"1,500kbit/s": "thousands", "0": "no limit", "-1kbit/s": "not a number", "": "not a number", "64bit/s": "between", "999999999999999999Tbit/s": "between",
	} {
		got, err := ParseRate(text)
		checkUnit(t, text, int(got), err, want)
	}
	for text, want := range map[string]any{
		"100MB": 100_000_000, "100 mb": 100_000_000, "100M": 100_000_000, "1,5GB": 1_500_000_000, "1.5 GB": 1_500_000_000, "100MiB": 100 << 20, "2000000": 2_000_000, "none": 0,
		"100Mb": "bits", "100Mbit": "bits", "1.000MB": "thousands", "100MB/s": "unit is unknown", "100": "between",
	} {
		got, err := ParseVolume(text)
		checkUnit(t, text, int(got), err, want)
	}
	if got := Rate(64_000).String() + ", " + Volume(1_500_000_000).String() + ", " + Volume(999_990).String(); got != "64 kbit/s, 1.5 GB, 1 MB" {
		t.Errorf("shown as %s", got)
	}
}

// checkUnit compares a result with want, which is a number or a part of the error's text.
func checkUnit(t *testing.T, text string, got int, err error, want any) {
	t.Helper()
	if cause, refused := want.(string); refused && (err == nil || !strings.Contains(err.Error(), cause)) || !refused && (err != nil || got != want) {
		t.Errorf("%q: %d, %v; want %v", text, got, err, want)
	}
}

func TestLowerBudgetWins(t *testing.T) {
	got := Merge(&Local{Budget: Budget{Rate: 8000}}, &Plan{Budget: Budget{Rate: 9000, Monthly: 5e6}}).Budget
	if want := (Budget{Rate: 8000, Monthly: 5e6}); got != want {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestSchedule(t *testing.T) {
	for _, c := range []struct{ text, open, closed string }{
		{"22:00-06:00", "22:00 23:59 00:00 05:59", "06:00 12:00 21:59"},
		{"8:30 – 24:00", "08:30 23:59", "00:00 08:29"},
		{"24:00-01:00", "00:00 00:59", "01:00 23:59"},
		{"none", "00:00 12:00", ""},
	} {
		s, err := ParseSchedule(c.text)
		if err != nil || s.validate() != nil {
			t.Fatalf("%q: %q, %v", c.text, s, err)
		}
		for want, times := range map[bool]string{true: c.open, false: c.closed} {
			for text := range strings.FieldsSeq(times) {
				if at, _ := time.Parse("15:04", text); s.Open(at) != want {
					t.Errorf("%q at %s: open is %v", s, text, !want)
				}
			}
		}
	}
	for _, text := range []string{"", "22-6", "22:00", "22:60-06:00", "25:00-06:00", "06:00-06:00", "00:00-24:00", "10pm-6am"} {
		if s, err := ParseSchedule(text); err == nil {
			t.Errorf("%q is read as %q", text, s)
		}
	}
}
