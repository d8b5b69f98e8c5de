package jetstream

import (
	"errors"
	"slices"

	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/broker"
)

// This file sends API responses that consist of many messages. Such a response is sent outside the
// client's read loop, and only as fast as the client reads it.

// errNoListener ends a response whose reply subject has lost its subscriber.
var errNoListener = errors.New("the reply subject has no subscriber")

// flushBytes is how many bytes of a multi-message response are sent between two checks that the
// client keeps up.
const flushBytes = 64 << 10

// pacedResponse is the destination of a multi-message response, which is sent only as fast as the
// client reads it.
type pacedResponse struct {
	pub    *broker.Publisher
	queued int // bytes sent since the last check that the client keeps up
}

// many starts a multi-message response: it calls serve with a copy of the request on a new
// goroutine. If the client already has several such responses running, its read loop waits until
// one ends. In a cluster the calling goroutine also serves other clients and must not block, so
// there the new goroutine does the waiting.
func (r *request) many(serve func(*request)) {
	c := *r
	c.reply, c.header, c.data, c.msg = slices.Clone(r.reply), nil, nil, nil
	c.to = &pacedResponse{pub: r.acc.NewPublisher(), queued: flushBytes}
	var client requests.Client
	if r.client != nil {
		client = requests.Client{Server: r.client.Server, ID: r.client.ID}
	}
	answers, shared, bytes := r.front.answers, r.clustered(), len(r.data)
	if !answers.Admit(client, bytes) {
		r.status(429, "Too Many Requests")
		return
	}
	if !shared {
		answers.Begin(client, bytes)
	}
	if !r.front.life.Go(func() {
		if shared {
			answers.Begin(client, bytes)
		}
		defer answers.End(client)
		serve(&c)
		c.to.pub.Flush()
	}) && !shared {
		answers.End(client) // the server is stopping; the client will retry
	}
}

// await waits until the client has read enough for the next message to be sent. It returns
// errNoListener if the client has gone.
func (r *request) await() error {
	if r.to.queued < flushBytes {
		return nil
	}
	r.to.queued = 0
	r.to.pub.Flush()
	if !r.to.pub.Await(r.reply, r.front.life.Context().Done()) {
		return errNoListener
	}
	return nil
}
