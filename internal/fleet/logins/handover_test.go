package logins

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

var handoverTime = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

func crowdOf(n int, way func(i int) Way) *Usage {
	var all []Login
	for i := range n {
		addr := fmt.Sprintf("2001:db8:1111:2222:3333:4444:5555:%x", i)
		all = append(all, Login{Way: way(i), Addr: addr, Seen: handoverTime, Probed: true})
	}
	return Summarise(all, handoverTime)
}

func TestHandoverIsBounded(t *testing.T) {
	for name, way := range map[string]func(int) Way{
		"one user":   func(int) Way { return Way{"till", "jan", "MQTT"} },
		"long names": func(i int) Way { return Way{fmt.Sprintf("%064d", i), strings.Repeat("s", maxName), "MQTT"} },
	} {
		usage := crowdOf(3*maxHandedOver, way)
		h := NewHandover("b", usage, NewHandover("a", usage, nil, handoverTime), handoverTime)
		if size := max(len(usage.Encode()), len(marshal(h.Usage))); size > MaxUsage {
			t.Errorf("%s: %d bytes", name, size)
		}
	}
}

func TestHandoverLastsUntilItsReceipt(t *testing.T) {
	first := NewHandover("a", crowdOf(20, func(int) Way { return Way{"till", "jan", "MQTT"} }), nil, handoverTime)
	h := NewHandover("b", nil, first, handoverTime) // the second computer has never got them
	if list := h.Usage.Logins(handoverTime); len(list) != 20 || !list[19].Probed {
		t.Errorf("the third computer gets %v", list)
	}
	for _, tt := range []struct {
		reported *Usage
		after    time.Duration
		pending  bool
	}{
		{nil, day, true},
		{&Usage{Inherited: "a"}, day, true},
		{&Usage{Inherited: "b"}, 0, false},
		{&Usage{}, 10 * day, false},
	} {
		if got := h.Settled(tt.reported, handoverTime.Add(tt.after)); got.Pending() != tt.pending || got.From != "b" {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}
