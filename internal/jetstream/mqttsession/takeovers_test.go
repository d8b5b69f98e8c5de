package mqttsession

import (
	"fmt"
	"testing"
	"time"
)

func TestTakeoversTellDevicesApart(t *testing.T) {
	const s = time.Second
	for _, tt := range []struct {
		name   string
		hosts  int // they take turns
		pauses []time.Duration
		shared bool
	}{
		{"two devices", 2, []time.Duration{s}, true},
		{"two slow devices", 2, []time.Duration{120 * s}, true},
		{"three slow devices", 3, []time.Duration{60 * s}, true},
		{"two devices behind one router", 1, []time.Duration{5 * s}, true},
		{"a quick and a slow one behind one router", 1, []time.Duration{s, 60 * s}, true},
		{"a device that sleeps without a DISCONNECT", 1, []time.Duration{15 * s}, false},
		{"a bad line", 1, []time.Duration{s, 2 * s, 4 * s, 300 * s}, false},
		{"a bad line with changing addresses", 200, []time.Duration{30 * s}, false},
		{"a device with two lines", 2, []time.Duration{30 * s, 600 * s}, false},
	} {
		var takeovers Takeovers
		address := func(i int) string { return fmt.Sprintf("10.0.0.%d:%d", i%tt.hosts, 4000+i) }
		now, shared := time.Unix(0, 0), false
		for i := range 100 {
			now = now.Add(tt.pauses[i%len(tt.pauses)])
			shared = takeovers.Note("plc", address(i), address(i+1), now) || shared
		}
		if shared != tt.shared {
			t.Errorf("%s: shared is %v", tt.name, shared)
		}
	}
}

func TestTakeoversAreBounded(t *testing.T) {
	var takeovers Takeovers
	now, shared := time.Unix(0, 0), false
	takeovers.Note("plc", "", "", now)
	for round := range enoughSigns {
		shared = takeovers.Note("plc", "", "", now)
		for i := range maxContests {
			takeovers.Note(fmt.Sprint(round, "-", i), "", "", now)
		}
	}
	if !shared || len(takeovers.contests) > maxContests {
		t.Errorf("among %d other IDs, shared is %v", len(takeovers.contests), shared)
	}
}
