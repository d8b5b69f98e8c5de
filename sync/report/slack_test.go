package report

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// During a day's pause the hub's time of the last message is never older than the slack, and the
// reports are few.
func TestPausedExportReportsItsLastMessage(t *testing.T) {
	start := time.Date(2026, 5, 4, 0, 0, 0, 0, time.UTC)
	var sent fleet.Export
	reports := 0
	for age := time.Duration(0); age < 24*time.Hour; age += 10 * time.Second {
		x := fleet.Export{Paused: "by night", Waiting: 1000, Oldest: start, LastMessage: start.Add(age)}
		x.Slack = slack(&x)
		if exportChange(&sent, &x) == urgent {
			sent = x
			reports++
		}
		if x.LastMessage.After(sent.LastMessage.Add(sent.Slack)) {
			t.Fatalf("after %v the hub knows %v, with slack %v", age, sent.LastMessage, sent.Slack)
		}
	}
	if reports > 150 {
		t.Errorf("%d reports", reports)
	}
}
