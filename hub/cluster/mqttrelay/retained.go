package mqttrelay

import (
	"context"
	"errors"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// Retain is [petiole/internal/jetstream.Engine.Retain] at the leader of the retained messages. It does
// not wait for an election, so a message without a confirmation is then not retained.
func (r *Relay) Retain(account string, m *mqttsession.Message, part *broker.Part) {
	node, exists := r.o.Cluster.Leader(account, api.MQTTRetained)
	if !exists {
		ctx, cancel := context.WithTimeout(r.ctx, callWait)
		defer cancel()
		if err := r.create(ctx, account, api.MQTTRetained); err != nil {
			r.notRetained(account, m, part, err)
			return
		}
		node, _ = r.o.Cluster.Leader(account, api.MQTTRetained)
	}
	switch node {
	case "":
		r.notRetained(account, m, part, errMoved)
	case r.o.Mesh.Name():
		r.retainHere(account, m, part)
	default:
		r.retainAt(r.link(node, account, api.MQTTRetained), account, m, part)
	}
}

func (r *Relay) retainHere(account string, m *mqttsession.Message, part *broker.Part) {
	if _, err := r.local(account, api.MQTTRetained); err != nil {
		r.notRetained(account, m, part, err)
		return
	}
	r.o.Engine.Retain(account, m, part)
}

func (r *Relay) retainAt(l *link, account string, m *mqttsession.Message, part *broker.Part) {
	l.awaitRoom()
	req := &request{Op: opRetain, Account: account, Message: m, Producer: part.Producer()}
	if part == nil {
		l.start(req, nil)
		return
	}
	l.start(req, func(res *response, err error) {
		switch {
		case errors.Is(err, errLinkLost):
			part.Fail(broker.OutcomeUnknown, err.Error())
		case err != nil:
			part.Fail(broker.RetryLater, err.Error())
		case res.Cause != 0:
			part.Fail(res.Cause, res.Reason)
		default:
			part.Stored()
		}
	})
}

// notRetained fails part. Without one it counts the message.
func (r *Relay) notRetained(account string, m *mqttsession.Message, part *broker.Part, why error) {
	part.Fail(broker.RetryLater, why.Error())
	if part == nil {
		r.o.Engine.NotRetained(account, m.Subject, why)
	}
}

// ReadRetained is [petiole/internal/jetstream.Engine.ReadRetained] at the leader of the retained
// messages. The leader gets the query after this node's earlier messages.
func (r *Relay) ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	ctx, cancel := context.WithTimeout(r.ctx, callWait)
	defer cancel()
	res, err := r.ask(ctx, api.MQTTRetained, &request{Op: opReadRetained, Account: account, Query: &q})
	switch {
	case errors.Is(err, api.ErrStreamNotFound):
		return mqttsession.RetainedPage{}, nil
	case err != nil:
		return mqttsession.RetainedPage{}, err
	}
	return res.Page, nil
}
