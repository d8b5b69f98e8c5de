package fleet

import "petiole/internal/base/health"

// Bridge is the state of a bridge to another MQTT broker.
type Bridge struct {
	Name     string   `json:"name"`
	URL      string   `json:"url"`
	ClientID string   `json:"client_id"`
	Out      []string `json:"out,omitempty"`
	In       []string `json:"in,omitempty"`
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

// Conditions returns the bridge's problem, if it has one.
func (b *Bridge) Conditions() health.List {
	if b.Problem == "" {
		return nil
	}
	c := health.BridgeFailing.New("bridge %s to %s %s", b.Name, b.URL, b.Problem)
	return health.List{c.Of(BridgeObject(b.Name))}
}

// BridgeObject returns the object of a bridge's conditions.
func BridgeObject(name string) health.Object { return health.Object{Type: "bridge", Name: name} }
