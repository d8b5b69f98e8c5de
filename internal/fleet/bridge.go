package fleet

import (
	"time"

	"petiole/internal/base/health"
)

// Bridge is the state of a bridge to another MQTT broker.
type Bridge struct {
	Name     string   `json:"name"`
	URL      string   `json:"url"`
	ClientID string   `json:"client_id"`
	Out      []string `json:"out,omitempty"`
	In       []string `json:"in,omitempty"`
	// Shapes describes `to` and `fields`. UnseenFields has the paths that no message has had since the last reload.
	Shapes       []string `json:"shapes,omitempty"`
	UnseenFields []string `json:"unseen_fields,omitempty"`
	// Waits has the filters whose messages wait for a subscriber at the other broker.
	Waits []BridgeWait `json:"waits,omitempty"`
	// Standby says that another node of the cluster has to dial. Node names it, if it has answered.
	Standby   bool   `json:"standby,omitempty"`
	Node      string `json:"node,omitempty"`
	Connected bool   `json:"connected"`
	Version   string `json:"mqtt_version,omitempty"` // of the present connection
	Waiting   int    `json:"waiting"`                // messages that the other broker has not acknowledged
	// Sent and Received count the messages that the reporting node has passed on since its start.
	Sent     uint64 `json:"sent"`
	Received uint64 `json:"received"`
	Error    string `json:"error,omitempty"`   // why the bridge is not connected
	Problem  string `json:"problem,omitempty"` // why it fails the check
	// Unreadable has the filters of `out` that the bridge's user may not read.
	Unreadable []string `json:"unreadable,omitempty"`
	// Subscribed has those for which the bridge's session queues messages.
	Subscribed []string `json:"subscribed,omitempty"`
}

// BridgeWait is a filter of `out` for which the other broker has had subscribers, and now has none.
type BridgeWait struct {
	Filter string    `json:"filter"`
	Since  time.Time `json:"since"`
}

// Object returns the object of the wait's alarm.
func (w BridgeWait) Object(bridge string) health.Object {
	object := BridgeObject(bridge)
	object.Part = w.Filter
	return object
}

// Conditions returns the bridge's problems.
func (b *Bridge) Conditions() (list health.List) {
	for _, w := range b.Waits {
		const text = "bridge %s keeps the messages on %q, because %s no longer has a subscriber for them: start that; `ack bridge_failing` ends such waits for good"
		list.Add(health.BridgeFailing.New(text, b.Name, w.Filter, b.URL).Of(w.Object(b.Name)).Occurred(1, w.Since))
	}
	if b.Problem != "" {
		list.Add(health.BridgeFailing.New("bridge %s to %s %s", b.Name, b.URL, b.Problem).Of(BridgeObject(b.Name)))
	}
	return list
}

// BridgeObject returns the object of a bridge's conditions.
func BridgeObject(name string) health.Object { return health.Object{Type: "bridge", Name: name} }
