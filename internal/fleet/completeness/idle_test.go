package completeness

import (
	"strings"
	"testing"
)

func TestAnUnusedStreamRepeatsNoAlarm(t *testing.T) {
	sold := func(pc *computer) { pc.deliver(1) }
	waits := func(pc *computer) { pc.ledger.Waiting = 1 }
	idle := func(*computer) {}
	for name, c := range map[string]struct {
		a, b  func(*computer)
		signB bool
		want  string
	}{
		"one is unused":       {a: idle, b: sold, want: "B"},
		"both are used":       {a: sold, b: sold, want: "A B"},
		"one had a backlog":   {a: waits, b: sold, want: "A B"},
		"both are unused":     {a: idle, b: idle, want: "A"},
		"the other is closed": {a: idle, b: sold, signB: true, want: "A"},
	} {
		var logs []*Log
		for i, use := range []func(*computer){c.a, c.b} {
			s := newShop(t)
			pc := s.join("old")
			s.step("complete 1 waiting")
			use(pc)
			s.scan()
			pc.cut()
			s.step("complete 1 waiting")
			pc.replace(0)
			s.step("complete 1 gap:edge_replaced 2 waiting")
			if i == 1 && c.signB {
				s.closeGaps()
			}
			s.Stream = "AB"[i : i+1]
			logs = append(logs, s.Log)
		}
		var alarms []string
		for _, b := range logs {
			if b.Summary().Alarm != nil && !b.RepeatsAlarm(logs) {
				alarms = append(alarms, b.Stream)
			}
		}
		if got := strings.Join(alarms, " "); got != c.want {
			t.Errorf("%s: %q alarm, want %q", name, got, c.want)
		}
	}
}
