package link

import (
	"encoding/json"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/budget"
	"petiole/sync/report"
)

// topicDamage is the hub's notice of messages that it has lost to damage. Its data is
// [fleet.DamageNotice.Exports] in JSON.
const topicDamage = "damage"

// NotifyDamage sends a notice to its edge. It reports false if the edge is not connected here.
func (h *Hub) NotifyDamage(n fleet.DamageNotice) bool {
	return h.notifyEdge(login{n.Account, n.Edge}, topicDamage, n.Exports)
}

// NotifyUse is NotifyDamage for the count of the monthly budget.
func (h *Hub) NotifyUse(n fleet.UseNotice) bool {
	return h.notifyEdge(login{n.Account, n.Edge}, budget.UseTopic, n.Use)
}

// NotifyAcks is NotifyDamage for acknowledged events.
func (h *Hub) NotifyAcks(n fleet.AckNotice) bool {
	return h.notifyEdge(login{n.Account, n.Edge}, report.AckTopic, n.Acks)
}

// NotifyWatermarks asks the notice's edges for a watermark, and returns those that are connected here. The question
// must go through the collector, which ignores answers that it has not asked for.
func (h *Hub) NotifyWatermarks(n fleet.WatermarkNotice) (reached []fleet.Link) {
	for _, l := range n.Links {
		h.mu.Lock()
		c := h.edges[login{l.Account, l.Edge}]
		welcomed := c != nil && c.welcomed
		h.mu.Unlock()
		if welcomed {
			c.reports.AskWatermark(n.Time)
			reached = append(reached, l)
		}
	}
	return reached
}

func (h *Hub) notifyEdge(edge login, topic string, document any) bool {
	data, _ := json.Marshal(document) // strings and numbers always encode
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.edges[edge]
	if c == nil || !c.welcomed {
		return false
	}
	c.Notify(topic, data)
	return true
}

// learnDamage records the hub's notice in the ledgers. It ignores one that it cannot read, which may
// come from a later version.
func (e *Edge) learnDamage(data []byte) {
	var exports map[string]uint64
	if json.Unmarshal(data, &exports) == nil {
		e.sender.SetHubDamage(exports, time.Now())
	}
}
