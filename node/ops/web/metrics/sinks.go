package metrics

import (
	"cmp"

	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
)

// sink reports one sink of a hub.
func (s *scrape) sink(k *fleet.Sink) {
	account := cmp.Or(k.Account, broker.GlobalAccount)
	s.put("sink_waiting_messages", float64(k.Waiting), account, k.Name)
	s.put("sink_lag_seconds", k.Lag, account, k.Name)
	s.put("sink_overdue", boolValue(k.Overdue), account, k.Name)
	s.put("sink_failing", boolValue(k.Error != ""), account, k.Name)
	s.put("sink_recent_events", float64(len(k.Events)), account, k.Name)
	if k.Committed.IsZero() { // the totals are unknown, and zeros would look like a reset
		return
	}
	for outcome, n := range map[string]uint64{"written": k.Written, "raw": k.Raw, "repeated": k.Repeated, "missed": k.Missed} {
		s.put("sink_messages_total", float64(n), account, k.Name, outcome)
	}
}
