package mqtt

import (
	"errors"
	"slices"
	"strings"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// MQTT 3 has no negative acknowledgement. A device keeps its message only while it gets no answer.

var errDenied = errors.New("the client may not publish a message that a stream would store")

// needsSilence reports whether any acknowledgement would tell the client of a success.
func (c *conn) needsSilence() bool { return c.version != packet.V5 && !c.client.Attached() }

// mustKeep reports whether a denied message must stay with the client. Without a stream it is dropped, so that a
// chatty status topic stops no device. So is one that the operator has denied by name.
func (c *conn) mustKeep(subj []byte) bool {
	isStream := func(r broker.Receiver) bool {
		name := r.Leader // of a stream on another node
		if r.Kind == broker.KindStream {
			name = r.Name
		}
		return name != "" && !strings.HasPrefix(name, "$MQTT")
	}
	return c.needsSilence() && !c.deniedByName(subj) && slices.ContainsFunc(c.acc.Explain(string(subj)).Receivers, isStream)
}

func (c *conn) deniedByName(subj []byte) bool {
	user := c.client.Info().Admission.User
	if user == nil || user.Permissions == nil {
		return false
	}
	p := user.Permissions
	return guard.Matches(p.Publish.Deny, subj, "") || p.Topics != nil && p.Topics.Denies(subj)
}

// stall reports a denied message that gets no acknowledgement.
func (c *conn) stall(subj []byte, verdict broker.Verdict) {
	c.listDenied(subj)
	c.srv.noteStalled(Refusal{
		Time: time.Now(), Account: c.acc.Name(), ClientID: c.id, Subject: string(subj),
		Reason: "it may not publish on " + string(subj) + " (" + verdict.String() + "); permit that topic, or put it into the user's `deny`",
	})
}
