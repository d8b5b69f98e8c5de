package admin

import (
	"fmt"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/sync/imports"
)

// The commands for MQTT sessions. Both take a [SessionRequest].
const (
	SessionsCommand      = "mqtt-sessions" // answers with a list of [Session]
	RemoveSessionCommand = "mqtt-session-remove"
)

// SessionRequest selects MQTT sessions.
type SessionRequest struct {
	Account  string `json:"account,omitempty"` // empty: all accounts for a list, the global account for a removal
	ClientID string `json:"client_id,omitempty"`
}

// Session describes a persistent MQTT session.
type Session struct {
	Account       string        `json:"account,omitempty"` // absent for the global account
	ClientID      string        `json:"client_id"`
	User          string        `json:"user,omitempty"`
	Connected     bool          `json:"connected"`
	Subscriptions int           `json:"subscriptions"`
	Queued        int           `json:"queued"` // messages that are not sent yet
	InFlight      int           `json:"in_flight"`
	ExpiresIn     time.Duration `json:"expires_in_ns,omitempty"` // absent while the session is connected, and if it never expires
}

// MQTT summarises the MQTT clients. The numbers of sessions and queued messages cover the accounts
// whose queues this node leads.
type MQTT struct {
	URL         string `json:"url"`
	Connections int    `json:"connections"`
	Sessions    int    `json:"sessions"` // persistent sessions
	Queued      uint64 `json:"queued_messages"`
	Retained    uint64 `json:"retained_messages"`
	Held        int    `json:"held_messages"` // unacknowledged messages that wait until a stream accepts them
	Refused     uint64 `json:"refused"`       // messages that were held since the start
	// Dropped counts the lost messages by cause, since the start.
	Dropped map[string]uint64 `json:"dropped"`
	// Loss counts those that were acknowledged, also before the start. It is absent after a day without one.
	Loss        *fleet.MQTTLoss `json:"loss,omitempty"`
	LastRefusal *MQTTRefusal    `json:"last_refusal,omitempty"`
	// Stalled is the latest message of an MQTT 3 client that exceeded a limit. It is absent five minutes later.
	Stalled *MQTTRefusal `json:"stalled,omitempty"`
	// LockedOut is the latest of recurring refusals of a session. It is absent five minutes later.
	LockedOut *MQTTRefusal `json:"locked_out,omitempty"`
	// SharedID is the latest takeover among devices that share a client ID. Its reason names their addresses. It is
	// absent five minutes later.
	SharedID *MQTTRefusal `json:"shared_client_id,omitempty"`
	Longest  []Session    `json:"longest_queues,omitempty"` // the longest first
	// Cluster is absent on a single node, and while the leader of a queue does not answer.
	Cluster *MQTTTotals    `json:"cluster,omitempty"`
	Bridges []fleet.Bridge `json:"bridges,omitempty"`
}

// MQTTTotals counts the sessions of a whole cluster.
type MQTTTotals struct {
	Sessions int    `json:"sessions"` // persistent sessions
	Queued   uint64 `json:"queued_messages"`
}

// MQTTRefusal describes a packet from an MQTT client that was held, dropped or refused.
type MQTTRefusal struct {
	Time     time.Time `json:"time"`
	Account  string    `json:"account,omitempty"` // absent for the global account
	ClientID string    `json:"client_id"`
	Subject  string    `json:"subject"`
	Stream   string    `json:"stream,omitempty"` // the stream that has refused the message, if any
	Reason   string    `json:"reason"`
}

// HeldText describes the messages that Held counts.
func (m *MQTT) HeldText() string {
	plural := "s"
	if m.Held == 1 {
		plural = ""
	}
	return fmt.Sprintf("%d MQTT message%s cannot be acknowledged until a stream takes them", m.Held, plural)
}

func (m *MQTT) conditions(imports []imports.Status) (list health.List) {
	if m == nil {
		return nil
	}
	if m.Held > 0 {
		list.Add(health.MQTTHeld.New("%s; `status` names the last refusal", m.HeldText()))
	}
	add := func(code health.Code, r *MQTTRefusal, format string) {
		if r != nil {
			id := escape.Line(r.ClientID)
			list.Add(code.New(format, id, escape.Line(r.Reason)).Of(health.Object{Type: "client", Account: r.Account, Name: id}).Occurred(0, r.Time))
		}
	}
	add(health.MQTTStalled, m.Stalled, "MQTT client %s has sent a message that the server refuses, and gets nothing through if it keeps repeating that: %s")
	add(health.MQTTLockedOut, m.LockedOut, "MQTT client %s is refused: %s")
	add(health.MQTTSharedID, m.SharedID, "two devices use the MQTT client ID %s, so each misses messages: %s; give each an ID of its own")
	for i := range imports {
		if im := &imports[i]; im.SubjectsUnknown {
			list.Add(health.ImportUnready.New("import %s has not learned its subjects from the hub yet, so MQTT messages for it are acknowledged "+
				"and not stored: give the import a filter, or wait for the hub", im.Stream).Of(health.Object{Type: "import", Name: im.Stream}))
		}
	}
	for i := range m.Bridges {
		list = append(list, m.Bridges[i].Conditions()...)
	}
	if m.Loss != nil {
		list = append(list, m.Loss.Conditions(m.Loss.Last).About("mqtt")...)
	}
	return list
}
